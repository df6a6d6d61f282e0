#!/usr/bin/env sh
exec sh "$(dirname "$0")/run.sh" predeploy
