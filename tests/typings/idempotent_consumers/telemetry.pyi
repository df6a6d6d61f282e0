from shared.telemetry import *
