package nodes

import (
	"context"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// RegisterKey adds the key endpoints to the API.
func (h *ClusterHandler) RegisterKey(a huma.API) {
	endpoint.NewGroup(a, "status").WithFreshness(endpoint.AllowStale).RequireRecentLogin().Handle("POST", "/key/exchange", "exchange-key",
		"Rotate this node's encryption key to the first key from its key file or command, with a new data key; "+
			"files are re-encrypted in the background", h.rotateKey)
}

func (h *ClusterHandler) rotateKey(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.Encryption], error) {
	if h.RotateKey == nil {
		return nil, mail.Fail(mail.Conflict, "encryption at rest is not enabled on this server")
	}
	e, err := h.RotateKey()
	if err != nil {
		return nil, err
	}
	h.Log.Info("encryption key rotated", "key", e.Key, "by", endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(e), nil
}
