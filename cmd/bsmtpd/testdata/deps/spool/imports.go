package spool

import (
	_ "example.com/fixture/host" // want a state package imports only state packages
	_ "example.com/fixture/internal/kv"
)
