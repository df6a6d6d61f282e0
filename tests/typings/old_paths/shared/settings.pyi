from shared.compat.sample.settings import *
