//go:build !bsmtpd_next

package api

import (
	"github.com/danielgtaylor/huma/v2"
)

// registerNext adds the calls of the release after this one: none. See next.go.
func (s *Server) registerNext(huma.API) {}
