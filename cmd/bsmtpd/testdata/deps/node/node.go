// Package node may import the cluster and the service packages.
package node

import (
	_ "example.com/fixture/api"
	_ "example.com/fixture/cluster"
	_ "example.com/fixture/delivery"
	_ "example.com/fixture/server/smtpd"
	_ "example.com/fixture/simtest" // want it is test code
)
