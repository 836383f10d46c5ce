package api_test

import (
	"bsmtpd/api"
	"bsmtpd/node/config"
)

func init() { api.DefaultFilterConfig = config.Default().Filter }
