// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
)

// Backups calls GET /backups to list the backups in the configured repository.
func (c *Client) Backups(ctx context.Context) (wire.BackupList, error) {
	return c.get[wire.BackupList](ctx, "/backups", nil)
}

// CancelBackupJob calls DELETE /backups/jobs/{job} to cancel a backup job that the caller started.
func (c *Client) CancelBackupJob(ctx context.Context, job string) error {
	return c.exec(ctx, http.MethodDelete, "/backups/jobs/"+esc(job), nil, nil)
}

// Objects calls GET /objects to show the state of object storage.
func (c *Client) Objects(ctx context.Context) (wire.ObjectStore, error) {
	return c.get[wire.ObjectStore](ctx, "/objects", nil)
}

// EnableObjects calls POST /objects/enable to check the configured object store and start moving old mail to it.
func (c *Client) EnableObjects(ctx context.Context) (wire.ObjectStore, error) {
	return c.post[wire.ObjectStore](ctx, "/objects/enable", nil, nil)
}

// CompactObjects calls POST /objects/compact to start freeing the space of deleted mail in the object store.
func (c *Client) CompactObjects(ctx context.Context) (wire.ObjectStore, error) {
	return c.post[wire.ObjectStore](ctx, "/objects/compact", nil, nil)
}

// DrainObjects calls POST /objects/drain to start moving all mail from the object store back to the nodes.
func (c *Client) DrainObjects(ctx context.Context, o wire.DrainObjects) (wire.ObjectStore, error) {
	return c.post[wire.ObjectStore](ctx, "/objects/drain", nil, o)
}

// DisableObjects calls POST /objects/disable to stop using a drained object store.
func (c *Client) DisableObjects(ctx context.Context) (wire.ObjectStore, error) {
	return c.post[wire.ObjectStore](ctx, "/objects/disable", nil, nil)
}

// AdoptObjects calls POST /objects/adopt to make this cluster the owner of the object store, after a rescue or salvage.
func (c *Client) AdoptObjects(ctx context.Context) (wire.ObjectStore, error) {
	return c.post[wire.ObjectStore](ctx, "/objects/adopt", nil, nil)
}

// Status calls GET /status to get the node's health and totals.
func (c *Client) Status(ctx context.Context) (wire.Status, error) {
	return c.get[wire.Status](ctx, "/status", nil)
}

// Cluster calls GET /cluster to get the cluster members and their status.
func (c *Client) Cluster(ctx context.Context) (wire.Cluster, error) {
	return c.get[wire.Cluster](ctx, "/cluster", nil)
}

// AdoptCluster calls POST /cluster/adopt to make this cluster the owner of its backups, account moves and object store.
func (c *Client) AdoptCluster(ctx context.Context) (wire.Adoption, error) {
	return c.post[wire.Adoption](ctx, "/cluster/adopt", nil, nil)
}

// ClusterTokens calls GET /cluster/tokens to list join tokens, without their secrets.
func (c *Client) ClusterTokens(ctx context.Context) ([]wire.ClusterToken, error) {
	return c.get[[]wire.ClusterToken](ctx, "/cluster/tokens", nil)
}

// CreateClusterToken calls POST /cluster/tokens to create a join token.
func (c *Client) CreateClusterToken(ctx context.Context, o wire.ClusterTokenRequest) (wire.ClusterToken, error) {
	return c.post[wire.ClusterToken](ctx, "/cluster/tokens", nil, o)
}

// RevokeClusterToken calls DELETE /cluster/tokens/{id} to revoke a join token.
func (c *Client) RevokeClusterToken(ctx context.Context, id string) error {
	return c.exec(ctx, http.MethodDelete, "/cluster/tokens/"+esc(id), nil, nil)
}

// RemoveMember calls DELETE /cluster/members/{node} to remove a node and revoke its certificates; rejoining requires an
// empty data directory and a new token.
func (c *Client) RemoveMember(ctx context.Context, node, reason string) (wire.ClusterRemoved, error) {
	q := url.Values{}
	add(q, "reason", reason)
	return c.call[wire.ClusterRemoved](ctx, http.MethodDelete, "/cluster/members/"+esc(node), q, nil)
}

// Transfer calls POST /cluster/transfer to transfer leadership to another node. If to is empty, the best candidate is
// chosen.
func (c *Client) Transfer(ctx context.Context, to string) (wire.ClusterLeader, error) {
	return c.post[wire.ClusterLeader](ctx, "/cluster/transfer", nil, wire.ClusterTransfer{To: to})
}

// RotateCA calls POST /cluster/rotate to rotate the cluster CA.
func (c *Client) RotateCA(ctx context.Context, reason string) (wire.ClusterRotated, error) {
	return c.post[wire.ClusterRotated](ctx, "/cluster/rotate", nil, wire.ClusterRotate{Reason: reason})
}

// Finalize calls POST /cluster/finalize to finalize an upgrade, after which it cannot be rolled back.
func (c *Client) Finalize(ctx context.Context) (wire.ClusterFinalized, error) {
	return c.post[wire.ClusterFinalized](ctx, "/cluster/finalize", nil, nil)
}

// Snapshot calls POST /cluster/snapshot to take a snapshot and compact this node's Raft log.
func (c *Client) Snapshot(ctx context.Context) error {
	return c.exec(ctx, http.MethodPost, "/cluster/snapshot", nil, nil)
}

// RotateKey calls POST /key/exchange to rotate this node's encryption key to the first key from its key file or
// command, with a new data key; files are re-encrypted in the background.
func (c *Client) RotateKey(ctx context.Context) (wire.Encryption, error) {
	return c.post[wire.Encryption](ctx, "/key/exchange", nil, nil)
}

// Live calls GET /live to list the open SMTP sessions and traffic counters of all nodes.
func (c *Client) Live(ctx context.Context) (wire.Live, error) {
	return c.get[wire.Live](ctx, "/live", nil)
}

// Overview calls GET /overview to get a system overview: problems and advice, queued mail by reason, traffic and nodes.
func (c *Client) Overview(ctx context.Context) (wire.Overview, error) {
	return c.get[wire.Overview](ctx, "/overview", nil)
}

// Traffic calls GET /overview/traffic to count incoming and outgoing messages by minute or hour.
func (c *Client) Traffic(ctx context.Context, hours int) (wire.FlowSeries, error) {
	q := url.Values{}
	set(q, "hours", hours)
	return c.get[wire.FlowSeries](ctx, "/overview/traffic", q)
}

// TopicReport calls GET /overview/topics/{topic} to get the failed health checks of one topic, and what they affect.
func (c *Client) TopicReport(ctx context.Context, topic string, offset, limit int) (wire.TopicReport, error) {
	q := url.Values{}
	set(q, "offset", offset)
	set(q, "limit", limit)
	return c.get[wire.TopicReport](ctx, "/overview/topics/"+esc(topic), q)
}
