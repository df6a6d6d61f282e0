from shared.app.options import *
