package api

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerKey(a huma.API) {
	register(a, recentOnly(needs(anyRows, call("POST", "/key/exchange", "status", "exchange-key",
		"Let this node encrypt with the first key that its file or command gives now, and with a new data key; its files are rewritten afterwards", ScopeAdmin))), s.exchangeKey)
}

func (s *Server) exchangeKey(ctx context.Context, _ *struct{}) (*body[wire.Encryption], error) {
	if s.deps.ExchangeKey == nil {
		return nil, mail.Fail(mail.Conflict, "this server encrypts nothing")
	}
	e, err := s.deps.ExchangeKey()
	if err != nil {
		return nil, err
	}
	s.log.Info("the key of encryption at rest was exchanged", "key", e.Key, "by", callerOf(ctx).Name)
	return &body[wire.Encryption]{e}, nil
}
