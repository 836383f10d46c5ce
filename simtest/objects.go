package simtest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// This file has the operator's commands for the object store, and checks invariants 13 to 15.

const objectPrefix = "cluster/"

// useObjectStore configures the ObjectStore, with times that let packs be uploaded, rewritten and deleted within
// simulated minutes. The World then starts the store.
func useObjectStore(c *config.Config) {
	o := &c.Objects
	o.Bucket, o.Prefix = objectBucket, objectPrefix
	o.Config = s3.Config{Endpoint: "http://" + objectStoreAddr.String() + objectStorePort, Region: "simulated", AccessKey: "id", SecretKey: "secret"}
	o.MoveAfter, o.Grace, o.PurgeWithin = time.Minute, 2*time.Minute, 40*time.Minute
}

func isPackKey(key string) bool { return strings.HasPrefix(key, objectPrefix+"packs/") }

func packKey(p body.Pack) string { return objectPrefix + pack.ID(p.ID).Object() }

// TryObjects runs "bsmtpd objects" with the subcommand enable, compact, drain, disable or adopt.
func (w *World) TryObjects(command string) error {
	err := w.cluster.callAPI(func(ctx context.Context, c *client.Client) error {
		_, err := map[string]func(context.Context) (wire.ObjectStore, error){
			"enable": c.EnableObjects, "compact": c.CompactObjects, "disable": c.DisableObjects, "adopt": c.AdoptObjects,
			"drain": func(ctx context.Context) (wire.ObjectStore, error) { return c.DrainObjects(ctx, wire.DrainObjects{}) },
		}[command](ctx)
		return err
	})
	w.Logf("operator: objects %s: %v", command, err)
	return err
}

// Objects is like TryObjects, but repeats the command for some minutes, and then fails the test.
func (w *World) Objects(command string) {
	w.t.Helper()
	for attempt := 0; ; attempt++ {
		err := w.TryObjects(command)
		if err == nil {
			return
		}
		if attempt == 5 {
			w.Fatalf("objects %s: %v", command, err)
		}
		w.Sleep(time.Minute)
	}
}

// RemoteTotals returns the totals of all packs.
func (w *World) RemoteTotals() body.RemoteTotals {
	w.t.Helper()
	totals, err := w.cluster.spoolState().Bodies().RemoteTotals()
	w.must("read the totals of the object store", err)
	return totals
}

func (ns *nodeSet) storeMode() body.StoreMode {
	ns.t.Helper()
	record, err := ns.spoolState().Bodies().ObjectStore()
	ns.must("read the record of the object store", err)
	return record.Mode
}

// objectChecker holds the state of the checks of the object store.
type objectChecker struct {
	store    *ObjectStore              // nil if the nodes have none
	applied  uint64                    // the highest index that any node was seen to have applied
	verified map[body.RemoteChunk]bool // the locations that have been read
}

// checkBodies verifies invariant 13. The simulation must be idle.
func (ck *checker) checkBodies() {
	ck.t.Helper()
	if ck.objects.store == nil {
		return
	}
	replicas := ck.cluster.replicas()
	for _, r := range replicas {
		ck.objects.applied = max(ck.objects.applied, r.applied)
		ck.checkChunksExist(r.node)
	}
	// A node that is behind may still refer to a pack that has been rewritten and deleted.
	if i := slices.IndexFunc(replicas, func(r replica) bool { return r.applied == ck.objects.applied }); i >= 0 {
		ck.checkObjectsExist(replicas[i].node.proc.node.Cluster().Spool().Bodies())
	}
}

// checkChunksExist verifies that each chunk of each message on a node is local or recorded as remote.
func (ck *checker) checkChunksExist(n *Node) {
	ck.t.Helper()
	state := n.proc.node.Cluster().Spool()
	var err error
	for q := range state.Queues("", &err) {
		for m := range state.Messages(q.Name, 0, &err) {
			for id := (body.ChunkID{Body: m.Body}); int64(id.N)*spool.ChunkBytes < m.BodySize(); id.N++ {
				local, err := state.R.Get(body.ChunkKey(id.Body, id.N))
				ck.must("read a chunk", err)
				remote, err := state.Bodies().RemoteChunk(id)
				if ck.must("read a chunk's location", err); local == nil && remote == nil {
					ck.reportViolation(13, "%s has dropped chunk %d of message %s, which is not in the object store: MAIL IS LOST", n.name, id.N, m.ID)
				}
			}
		}
	}
	ck.must("read the queues", err)
}

// checkObjectsExist verifies that each remote chunk is intact in an object that has not been deleted.
func (ck *checker) checkObjectsExist(state body.Reader) {
	ck.t.Helper()
	o := &ck.objects
	remote := objcache.Uncached{Context: context.Background(), State: state, Store: func() (objstore.Store, error) { return storeContents{of: o.store}, nil }}
	var err error
	for c := range state.RemoteChunks(body.ChunkID{}, &err) {
		p, err := state.Pack(c.Pack)
		if ck.must("read a pack", err); p == nil || p.State != body.PackStored {
			ck.reportViolation(13, "%+v is in the pack %+v", c, p)
		} else if _, found := o.store.object(packKey(*p)); !found {
			ck.reportViolation(13, "the object %s is gone, but holds %+v: MAIL IS LOST", packKey(*p), c)
		} else if !o.verified[c] {
			if _, err := remote.Chunk(c); err != nil {
				ck.reportViolation(13, "%+v is unreadable: %v: MAIL IS LOST", c, err)
			}
			o.verified[c] = true
		}
	}
	ck.must("read the remote chunks", err)
}

// storeContents reads an ObjectStore directly, without faults. It supports only Get with a length.
type storeContents struct {
	objstore.Store
	of *ObjectStore
}

// Get implements objstore.Store.
func (s storeContents) Get(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	o, _ := s.of.object(objectPrefix + name)
	return io.NopCloser(io.NewSectionReader(strings.NewReader(string(o.data)), offset, length)), nil
}

// checkStoreBouncesNothing verifies that every bounce quotes a server's rejection (invariant 15). It applies to runs
// that are too short for mail to expire.
func (ck *checker) checkStoreBouncesNothing() {
	ck.t.Helper()
	if ck.objects.store == nil || time.Since(simEpoch) > 48*time.Hour {
		return
	}
	for _, server := range ck.peers.servers {
		for _, d := range server.Deliveries() {
			if msg := ck.message(d.Number); msg != nil && len(ck.finalCopies(msg)) > 0 { // such DSNs omit the reply
				continue
			}
			for _, report := range dsnRecipientPattern.FindAllString(string(d.Data), -1) {
				if strings.Contains(report, "Action: failed") && !strings.Contains(report, "Diagnostic-Code: smtp;") {
					ck.reportViolation(15, "message %d has bounced, but no server has rejected it: %q", numberFromData(d.Data), report)
				}
			}
		}
	}
}

// WaitPurged waits until the store holds no deleted mail and no unused object (invariant 14). No mail may be deleted
// meanwhile.
func (w *World) WaitPurged() {
	w.t.Helper()
	timeout := w.Config.Objects.PurgeWithin + 10*time.Minute // a mirror or the trash may delete more
	for start := time.Now(); ; w.Sleep(time.Minute) {
		garbage := w.checker.findGarbage(w.cluster.Instance().Cluster().Now().Add(-time.Since(start)).Std())
		if len(garbage) == 0 {
			return
		}
		if time.Since(start) > timeout {
			w.reportViolation(14, "%s after all is well, the object store holds %s", timeout, strings.Join(garbage, ", "))
			return
		}
	}
}

// findGarbage describes the objects that have been unused, or have held deleted mail, since before a time.
func (ck *checker) findGarbage(since time.Time) (garbage []string) {
	ck.t.Helper()
	unknown := slices.DeleteFunc(ck.objects.store.Keys(), func(key string) bool { return !isPackKey(key) })
	var err error
	for p := range ck.cluster.spoolState().Bodies().Packs(0, &err) {
		unknown = slices.DeleteFunc(unknown, func(key string) bool { return key == packKey(p) })
		if p.State != body.PackStored && !p.Since.Std().After(since) || p.FirstDeletion != 0 && !p.FirstDeletion.Std().After(since) {
			garbage = append(garbage, fmt.Sprintf("%s in state %d with %d chunks", packKey(p), p.State, p.Chunks))
		}
	}
	ck.must("read the packs", err)
	return append(garbage, unknown...)
}
