from shared.compat.sample.discovery import *
from shared.compat.sample.hand_wired import *
