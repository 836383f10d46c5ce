//go:build bsmtpd_next

package api

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
)

// registerNext registers the test endpoint of the build that simulates a future release; see cluster/next.go.
func (s *Server) registerNext(a huma.API) {
	node := s.deps.Node.(interface {
		Next(ctx context.Context, text string) error
	})
	endpoint.Register(a, endpoint.Operation("POST", "/next", "next", "next", "Propose the test command that only this build supports", endpoint.ScopeAdmin), func(ctx context.Context, in *struct {
		Text string `query:"text"`
	}) (*struct{}, error) {
		return nil, node.Next(ctx, in.Text)
	})
}
