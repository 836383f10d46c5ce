package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/cluster/objects/offload"
	"bsmtpd/cluster/ownership"
	"bsmtpd/server/imap"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

// simulatedObjectsPoll is offload.Deps.PollInterval with Options.SimulatedTime.
const simulatedObjectsPoll = 5 * time.Second

// newObjects creates the service for the object store. It is attached to the cluster once that is open.
func (n *Node) newObjects() *offload.Service {
	c := n.opts.Config
	deps := offload.Deps{Host: n.opts.Host, Node: c.Node.Name, Getenv: n.opts.getenv, Disk: n.objectsDisk, Log: n.log, Metrics: n.reg,
		Summarize: listing.NewSummarizer(imap.Structure).Summarize}
	if n.opts.SimulatedTime {
		deps.PollInterval = simulatedObjectsPoll
	}
	return offload.New(c.Objects, deps)
}

// objectsWarnings returns the problems of the object store's background work, of this node's reads and of the objects.
func (n *Node) objectsWarnings() []string {
	out := n.objects.Warnings()
	if reads := n.cluster.ObjectCache().Health(); !reads.FailingSince.IsZero() && len(out) == 0 {
		out = append(out, fmt.Sprintf("object store: reads have failed since %s, so older mail is deferred: %s", reads.FailingSince.UTC().Format(time.RFC3339), reads.LastError))
	}
	if damaged := objscan.CountDamaged(n.cluster.Spool().Bodies()); damaged > 0 {
		out = append(out, fmt.Sprintf(`object store: objects with mail are missing or corrupt (%d known); run "bsmtpd objects repair"; `+
			`if it has listed lost messages and the provider cannot recover their objects, run "bsmtpd objects repair --remove-lost"`, damaged))
	}
	return out
}

// objectsDisk returns the space on the data file system, or zero if it is unknown.
func (n *Node) objectsDisk() offload.Disk {
	c := n.appliedConfig.Load().Node
	usage, err := n.opts.Host.FS.GetDiskUsage(n.opts.Config.Node.DataDir)
	if err != nil {
		return offload.Disk{}
	}
	return offload.Disk{Total: int64(usage.TotalBytes), Free: int64(usage.AvailBytes), Reserve: int64(max(c.LowSpace.SoftBytes, c.LowSpace.HardBytes))}
}

// Objects returns the service for the object store, for tests and simulations.
func (n *Node) Objects() *offload.Service { return n.objects }

// objectsAdapter adapts offload.Service to the API.
type objectsAdapter struct {
	*offload.Service
	owner *ownership.Service
}

// Status implements objects.Service.
func (a objectsAdapter) Status(ctx context.Context) (wire.ObjectStore, error) {
	s, err := a.Service.Status(ctx)
	out := wire.ObjectStore{Mode: wire.ObjectsOff, Since: s.Store.Since.Std(), Location: s.Store.Location, Configured: s.Configured,
		RemoteBytes: s.Totals.DataBytes, RemoteChunks: s.Totals.Chunks, StoredBytes: s.Totals.StoredBytes, LiveBytes: s.Totals.LiveBytes,
		Packs: s.Totals.Packs, DamagedPacks: s.Totals.DamagedPacks, DrainBytes: s.Store.DrainBytes,
		WaitingBytes: s.WaitingBytes, UnreadableChunks: s.Unreadable, Paused: s.Paused, Error: cmp.Or(s.Error, s.LeaderError), ErrorSince: s.ErrorSince,
		Compacting: s.Compacting, CompactError: s.CompactError}
	switch s.Store.Mode {
	case body.StoreOn:
		out.Mode = wire.ObjectsOn
	case body.StoreDraining:
		out.Mode = wire.ObjectsDraining
	}
	for _, m := range s.Members {
		out.Nodes = append(out.Nodes, wire.ObjectStoreNode{Node: m.Node, Location: m.Location, Error: m.Error, FreeBytes: m.Disk.Free})
	}
	return out, err
}
