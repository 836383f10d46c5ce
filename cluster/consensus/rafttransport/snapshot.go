package rafttransport

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// SendSnapshot is like raft.NetworkTransport.InstallSnapshot, but runs until ctx is done. Raft's own deadline depends
// only on the snapshot's size, and is too short for the installation of a small snapshot that refers to many bodies.
func SendSnapshot(ctx context.Context, stream raft.StreamLayer, id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: dialOnly{stream, ctx, cancel}, Logger: hclog.NewNullLogger()})
	defer trans.Close()
	err := trans.InstallSnapshot(id, target, args, resp, data)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// dialOnly is a stream layer that accepts no connections, and closes the ones it has dialed when ctx is done.
type dialOnly struct {
	raft.StreamLayer
	ctx    context.Context
	cancel context.CancelFunc
}

// Dial implements raft.StreamLayer.
func (d dialOnly) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := d.StreamLayer.Dial(address, timeout)
	if err == nil {
		context.AfterFunc(d.ctx, func() { conn.Close() })
	}
	return conn, err
}

// Accept implements net.Listener.
func (d dialOnly) Accept() (net.Conn, error) {
	<-d.ctx.Done()
	return nil, net.ErrClosed
}

// Close implements net.Listener. It leaves the underlying stream layer open.
func (d dialOnly) Close() error {
	d.cancel()
	return nil
}
