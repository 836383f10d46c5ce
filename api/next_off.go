//go:build !bsmtpd_next

package api

import (
	"github.com/danielgtaylor/huma/v2"
)

// registerNext does nothing in regular builds; see next.go.
func (s *Server) registerNext(huma.API) {}
