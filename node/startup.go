package node

import "context"

// A node is ready once it has caught up with the cluster; its listeners then serve clients. It is active once it may also
// change the state; delivery and the other background services then start. Both happen together, except while members
// of a release before the previous one remain.

// start makes the node ready and active. The API already serves meanwhile, so that an operator can inspect a node that
// has no quorum.
func (n *Node) start(ctx context.Context) error {
	if err := n.cluster.WaitReady(ctx); err != nil {
		return err
	}
	if n.cluster.CheckMembers() != nil {
		// A rolling upgrade waits for this node before it continues, and SMTP clients need a reply.
		n.markReady()
	}
	if err := n.cluster.AwaitUpgrade(ctx); err != nil {
		return err
	}
	if err := n.advanceUIDs(ctx); err != nil {
		return err
	}
	n.mirror.Load().ReconcileAtStartup(ctx)
	close(n.activeCh)
	n.mirror.Load().Wake() // effects since the reconciliation were dropped
	n.markReady()
	return nil
}

// markReady makes the node ready, unless it already is.
func (n *Node) markReady() {
	if !n.ready.Swap(true) {
		close(n.readyCh)
		n.log.Info("ready", "node", n.opts.Config.Node.Name, "version", n.opts.Version, "listens", n.ListenAddrs())
	}
}

// isActive reports whether the node has started its background services.
func (n *Node) isActive() bool {
	select {
	case <-n.activeCh:
		return true
	default:
		return false
	}
}

// whenReady wraps a component's run function so that it starts once the node is ready.
func (n *Node) whenReady(run func(context.Context) error) func(context.Context) error {
	return after(n.readyCh, run)
}

// whenActive wraps a component's run function so that it starts once the node is active.
func (n *Node) whenActive(run func(context.Context) error) func(context.Context) error {
	return after(n.activeCh, run)
}

// after returns a function that calls run once started is closed.
func after(started <-chan struct{}, run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-started:
			return run(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}
