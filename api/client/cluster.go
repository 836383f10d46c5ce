package client

import (
	"context"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
)

// ForceRemoveMember is like [Client.RemoveMember], but removes the node even if the remaining voters that respond are
// no majority. The cluster then accepts no mail until enough of them return, or it is rescued.
func (c *Client) ForceRemoveMember(ctx context.Context, node, reason string) (wire.ClusterRemoved, error) {
	q := url.Values{"force": {"true"}}
	add(q, "reason", reason)
	return c.call[wire.ClusterRemoved](ctx, http.MethodDelete, "/cluster/members/"+esc(node), q, nil)
}
