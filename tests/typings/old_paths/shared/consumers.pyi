from shared.compat.sample.consumers import *
