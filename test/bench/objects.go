package main

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
)

// objectCluster is a cluster that is configured for its own MinIO server. The store is not enabled at the start.
type objectCluster struct {
	*localCluster
	config serverConfig

	minio    *harness.Process
	minioDir string
	endpoint string // of MinIO itself

	proxy    *http.Server // nil if the nodes connect to MinIO directly
	requests atomic.Int64 // counted by the proxy
	delay    atomic.Int64 // nanoseconds that the proxy adds to each request
}

// objectOptions describes an objectCluster.
type objectOptions struct {
	serverConfig
	nodes     int
	moveAfter time.Duration // 0 means the default
	diskBytes int64         // see localCluster
	proxied   bool          // requests pass through a proxy that counts and delays them
}

// withObjectCluster starts a cluster and its store, calls fn, and deletes both.
func (b *bench) withObjectCluster(ctx context.Context, o objectOptions, fn func(*objectCluster) error) (err error) {
	if err := requireFiles(b.minio); err != nil {
		return err
	}
	if o.diskBytes > 0 && os.Geteuid() != 0 {
		return skipError("requires root, to mount the nodes' disks")
	}
	c := &objectCluster{localCluster: newLocalCluster(b), config: o.serverConfig}
	c.initialNodes, c.diskBytes = o.nodes, o.diskBytes
	defer func() {
		if err != nil && len(c.nodes) > 0 {
			b.logf("    end of the first node's log:\n%s", c.nodes[0].logTail())
		}
		err = errors.Join(err, c.close())
	}()
	endpoint, err := c.startStore(ctx, o.proxied)
	if err != nil {
		return err
	}
	c.config.settings = map[string]any{"objects.endpoint": endpoint, "objects.region": s3server.Region, "objects.bucket": s3server.Bucket,
		"objects.access_key": s3server.AccessKey, "objects.secret_key": s3server.SecretKey}
	if o.moveAfter > 0 {
		c.config.settings["objects.move_after"] = o.moveAfter.String()
	}
	maps.Copy(c.config.settings, o.settings)
	if err := c.start(ctx, c.config); err != nil {
		return err
	}
	return fn(c)
}

// startStore starts MinIO and the proxy, and returns the endpoint for the nodes.
func (c *objectCluster) startStore(ctx context.Context, proxied bool) (endpoint string, err error) {
	addr, addrErr := freeAddr()
	program, pathErr := filepath.Abs(c.b.minio)
	if c.minioDir, err = c.b.newDir("minio"); errors.Join(err, addrErr, pathErr) != nil {
		return "", errors.Join(err, addrErr, pathErr)
	}
	if c.minio, err = s3server.Launch(ctx, program, c.minioDir, addr); err != nil {
		return "", err
	}
	if c.endpoint = "http://" + addr; !proxied {
		return c.endpoint, nil
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr}) // keeps the signed Host header
	forward.Transport = &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}
	forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	c.proxy = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.requests.Add(1)
		time.Sleep(time.Duration(c.delay.Load()))
		forward.ServeHTTP(w, r)
	})}
	go c.proxy.Serve(l)
	return "http://" + l.Addr().String(), nil
}

// close stops all processes. Unless -keep is set, it deletes their data, to make room for the next scenario.
func (c *objectCluster) close() (err error) {
	c.stop()
	if c.proxy != nil {
		c.proxy.Close()
	}
	if c.minio != nil {
		c.minio.Kill()
	}
	if c.b.keepDir {
		return nil
	}
	for _, n := range c.nodes {
		err = errors.Join(err, c.deleteData(n))
	}
	return errors.Join(err, os.RemoveAll(c.minioDir))
}

func (c *objectCluster) deleteData(n *bsmtpd) error {
	if _, err := os.Stat(n.dir + ".img"); err == nil {
		return unmountDisk(n.dir)
	}
	return os.RemoveAll(n.dataDir())
}

func (c *objectCluster) enable(ctx context.Context) error {
	_, err := c.nodes[0].api.EnableObjects(ctx)
	return err
}

// waitForStore polls the store's status until done accepts it. Each poll makes every node read the marker.
func (c *objectCluster) waitForStore(ctx context.Context, what string, done func(wire.ObjectStore) bool) (s wire.ObjectStore, err error) {
	err = waitUntil(ctx, time.Second, what, func() (bool, error) {
		s, err = c.nodes[0].api.Objects(ctx)
		return err == nil && done(s), err
	})
	return s, err
}

// waitUploaded waits until at least the given amount of mail is remote and no more is due. It reads the metrics, which
// causes no request to the store.
func (c *objectCluster) waitUploaded(ctx context.Context, bytes int64) error {
	return waitUntil(ctx, 500*time.Millisecond, "the mail is in the store", func() (bool, error) {
		leader, err := c.leader(ctx)
		if err != nil {
			return false, err
		}
		m, err := c.nodes[leader].metrics(ctx)
		return m["objects_remote_bytes"] >= float64(bytes) && m["objects_waiting_bytes"] == 0, err
	})
}

// storedBytes returns the size of all objects according to MinIO.
func (c *objectCluster) storedBytes(ctx context.Context) (total int64, err error) {
	cfg := s3.Config{Endpoint: c.endpoint, Region: s3server.Region, AccessKey: s3server.AccessKey, SecretKey: s3server.SecretKey}
	store, err := s3.Open(host.System(), "s3://"+s3server.Bucket, cfg, nil)
	if err != nil {
		return 0, err
	}
	err = store.List(ctx, "", func(o objstore.Object) error { total += o.Size; return nil })
	return total, err
}
