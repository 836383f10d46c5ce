package wire

import (
	_ "example.com/fixture/host" // want not in the package's importLimits
	_ "example.com/fixture/mail"
)
