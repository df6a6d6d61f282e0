from shared.compat.sample.wiring import *
