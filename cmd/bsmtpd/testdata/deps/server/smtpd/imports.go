package smtpd

import (
	_ "example.com/fixture/api/wire"
	_ "example.com/fixture/delivery" // want declare an interface
	_ "example.com/fixture/filter"   // want declare an interface
	_ "example.com/fixture/host"
	_ "example.com/fixture/host/sandbox"   // want only the server command sets it up
	_ "example.com/fixture/internal/kv"    // want through a state package's Reader
	_ "example.com/fixture/server/mailbox" // want declare an interface
	_ "example.com/fixture/test/harness"   // want it is test code
	_ "example.com/library"                // want does not list the module for server
)
