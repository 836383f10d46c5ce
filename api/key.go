package api

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerKey(a huma.API) {
	register(a, recentOnly(needs(anyRows, call("POST", "/key/exchange", "status", "exchange-key",
		"Rotate this node's encryption key to the first key from its key file or command, with a new data key; "+
			"files are re-encrypted in the background", ScopeAdmin))), s.exchangeKey)
}

func (s *Server) exchangeKey(ctx context.Context, _ *struct{}) (*body[wire.Encryption], error) {
	if s.deps.ExchangeKey == nil {
		return nil, mail.Fail(mail.Conflict, "encryption at rest is not enabled on this server")
	}
	e, err := s.deps.ExchangeKey()
	if err != nil {
		return nil, err
	}
	s.log.Info("encryption key rotated", "key", e.Key, "by", callerOf(ctx).Name)
	return &body[wire.Encryption]{e}, nil
}
