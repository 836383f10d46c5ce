// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
)

// Backups calls GET /backups to list the backups in the configured repository.
func (c *Client) Backups(ctx context.Context) (wire.BackupList, error) {
	return call[wire.BackupList](ctx, c, http.MethodGet, "/backups", nil, nil)
}

// CancelBackupJob calls DELETE /backups/jobs/{job} to cancel a backup job that the caller started.
func (c *Client) CancelBackupJob(ctx context.Context, job string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/backups/jobs/"+esc(job), nil, nil)
	return err
}

// Objects calls GET /objects to show the state of object storage.
func (c *Client) Objects(ctx context.Context) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodGet, "/objects", nil, nil)
}

// EnableObjects calls POST /objects/enable to check the configured object store and start moving old mail to it.
func (c *Client) EnableObjects(ctx context.Context) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodPost, "/objects/enable", nil, nil)
}

// CompactObjects calls POST /objects/compact to start freeing the space of deleted mail in the object store.
func (c *Client) CompactObjects(ctx context.Context) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodPost, "/objects/compact", nil, nil)
}

// DrainObjects calls POST /objects/drain to start moving all mail from the object store back to the nodes.
func (c *Client) DrainObjects(ctx context.Context, o wire.DrainObjects) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodPost, "/objects/drain", nil, o)
}

// DisableObjects calls POST /objects/disable to stop using a drained object store.
func (c *Client) DisableObjects(ctx context.Context) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodPost, "/objects/disable", nil, nil)
}

// AdoptObjects calls POST /objects/adopt to make this cluster the owner of the object store, after a rescue or salvage.
func (c *Client) AdoptObjects(ctx context.Context) (wire.ObjectStore, error) {
	return call[wire.ObjectStore](ctx, c, http.MethodPost, "/objects/adopt", nil, nil)
}

// Status calls GET /status to get the node's health and totals.
func (c *Client) Status(ctx context.Context) (wire.Status, error) {
	return call[wire.Status](ctx, c, http.MethodGet, "/status", nil, nil)
}

// Cluster calls GET /cluster to get the cluster members and their status.
func (c *Client) Cluster(ctx context.Context) (wire.Cluster, error) {
	return call[wire.Cluster](ctx, c, http.MethodGet, "/cluster", nil, nil)
}

// AdoptCluster calls POST /cluster/adopt to make this cluster the owner of its backups, account moves and object store.
func (c *Client) AdoptCluster(ctx context.Context) (wire.Adoption, error) {
	return call[wire.Adoption](ctx, c, http.MethodPost, "/cluster/adopt", nil, nil)
}

// ClusterTokens calls GET /cluster/tokens to list join tokens, without their secrets.
func (c *Client) ClusterTokens(ctx context.Context) ([]wire.ClusterToken, error) {
	return call[[]wire.ClusterToken](ctx, c, http.MethodGet, "/cluster/tokens", nil, nil)
}

// CreateClusterToken calls POST /cluster/tokens to create a join token.
func (c *Client) CreateClusterToken(ctx context.Context, o wire.ClusterTokenRequest) (wire.ClusterToken, error) {
	return call[wire.ClusterToken](ctx, c, http.MethodPost, "/cluster/tokens", nil, o)
}

// RevokeClusterToken calls DELETE /cluster/tokens/{id} to revoke a join token.
func (c *Client) RevokeClusterToken(ctx context.Context, id string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodDelete, "/cluster/tokens/"+esc(id), nil, nil)
	return err
}

// RemoveMember calls DELETE /cluster/members/{node} to remove a node and revoke its certificates; rejoining requires an
// empty data directory and a new token.
func (c *Client) RemoveMember(ctx context.Context, node, reason string) (wire.ClusterRemoved, error) {
	q := url.Values{}
	add(q, "reason", reason)
	return call[wire.ClusterRemoved](ctx, c, http.MethodDelete, "/cluster/members/"+esc(node), q, nil)
}

// Transfer calls POST /cluster/transfer to transfer leadership to another node. If to is empty, the best candidate is
// chosen.
func (c *Client) Transfer(ctx context.Context, to string) (wire.ClusterLeader, error) {
	return call[wire.ClusterLeader](ctx, c, http.MethodPost, "/cluster/transfer", nil, wire.ClusterTransfer{To: to})
}

// RotateCA calls POST /cluster/rotate to rotate the cluster CA.
func (c *Client) RotateCA(ctx context.Context, reason string) (wire.ClusterRotated, error) {
	return call[wire.ClusterRotated](ctx, c, http.MethodPost, "/cluster/rotate", nil, wire.ClusterRotate{Reason: reason})
}

// Finalize calls POST /cluster/finalize to finalize an upgrade, after which it cannot be rolled back.
func (c *Client) Finalize(ctx context.Context) (wire.ClusterFinalized, error) {
	return call[wire.ClusterFinalized](ctx, c, http.MethodPost, "/cluster/finalize", nil, nil)
}

// Snapshot calls POST /cluster/snapshot to take a snapshot and compact this node's Raft log.
func (c *Client) Snapshot(ctx context.Context) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/cluster/snapshot", nil, nil)
	return err
}

// RotateKey calls POST /key/exchange to rotate this node's encryption key to the first key from its key file or
// command, with a new data key; files are re-encrypted in the background.
func (c *Client) RotateKey(ctx context.Context) (wire.Encryption, error) {
	return call[wire.Encryption](ctx, c, http.MethodPost, "/key/exchange", nil, nil)
}

// Live calls GET /live to list the open SMTP sessions and traffic counters of all nodes.
func (c *Client) Live(ctx context.Context) (wire.Live, error) {
	return call[wire.Live](ctx, c, http.MethodGet, "/live", nil, nil)
}

// Overview calls GET /overview to get a system overview: problems and advice, queued mail by reason, traffic and nodes.
func (c *Client) Overview(ctx context.Context) (wire.Overview, error) {
	return call[wire.Overview](ctx, c, http.MethodGet, "/overview", nil, nil)
}

// Traffic calls GET /overview/traffic to count incoming and outgoing messages by minute or hour.
func (c *Client) Traffic(ctx context.Context, hours int) (wire.FlowSeries, error) {
	q := url.Values{}
	q.Set("hours", fmt.Sprint(hours))
	return call[wire.FlowSeries](ctx, c, http.MethodGet, "/overview/traffic", q, nil)
}

// TopicReport calls GET /overview/topics/{topic} to get the failed health checks of one topic, and what they affect.
func (c *Client) TopicReport(ctx context.Context, topic string, offset, limit int) (wire.TopicReport, error) {
	q := url.Values{}
	q.Set("offset", fmt.Sprint(offset))
	q.Set("limit", fmt.Sprint(limit))
	return call[wire.TopicReport](ctx, c, http.MethodGet, "/overview/topics/"+esc(topic), q, nil)
}
