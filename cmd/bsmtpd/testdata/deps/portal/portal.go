// Package portal must reach the server through api/client.
package portal

import (
	_ "example.com/fixture/api" // want declare an interface
	_ "example.com/fixture/api/client"
	_ "example.com/fixture/spool" // want not in the package's importLimits
)
