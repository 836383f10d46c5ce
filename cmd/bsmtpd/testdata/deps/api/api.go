// Package api has the sub-packages client and wire below it.
package api

import (
	_ "example.com/fixture/cluster" // want api may not import cluster: declare an interface
	_ "example.com/fixture/server/mailbox"
)
