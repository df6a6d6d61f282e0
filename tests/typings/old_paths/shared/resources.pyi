from shared.compat.sample.resources import *
