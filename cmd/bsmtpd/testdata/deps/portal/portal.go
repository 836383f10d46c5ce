// Package portal must reach the server through the API.
package portal

import (
	_ "example.com/fixture/api" // want declare an interface
	_ "example.com/fixture/api/wire"
	_ "example.com/fixture/spool" // want not in the package's importLimits
)
