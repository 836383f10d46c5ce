package client

import (
	_ "example.com/fixture/api/wire"
	_ "example.com/fixture/spool" // want not in the package's importLimits
)
