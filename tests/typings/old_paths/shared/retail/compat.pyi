from shared.compat.sample.runtime import *
