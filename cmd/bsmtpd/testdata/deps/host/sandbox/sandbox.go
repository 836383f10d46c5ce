package sandbox

import "os"

func Enter() error { return os.Chdir("/") }
