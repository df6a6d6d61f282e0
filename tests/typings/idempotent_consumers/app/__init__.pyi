from shared.app import *
