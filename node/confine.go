package node

import (
	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// confine lets the process give up what only the start needed: the ports are bound, and the
// folders are made.
func (n *Node) confine() error {
	if n.opts.Confine == nil {
		return nil
	}
	n.pickup.MakeDir() // its Run says what is wrong
	c, err := n.opts.Confine()
	if err != nil {
		return err
	}
	n.confined.Store(&c)
	by := n.reg.GaugeVec("confined", "1 if the sandbox layer is active: dropped privileges, file access restrictions (landlock) or system call filter (seccomp). "+
		"If 0, see bsmtpd status.", "by")
	for part, is := range map[string]bool{"privileges": c.Unprivileged, "landlock": c.Landlock, "seccomp": c.Seccomp} {
		if g := by.WithLabelValues(part); is {
			g.Set(1)
		}
	}
	n.log.Info("confinement", "is", confinementOf(&c).String(), "reads", c.Reads, "writes", c.Writes)
	return nil
}

func confinementOf(c *host.SandboxStatus) *wire.Confinement { return (*wire.Confinement)(c) }

// unseen are warnings about files that the confinement has come to hide.
func (n *Node) unseen() []string {
	if c := n.confined.Load(); c == nil || !c.Landlock {
		return nil
	}
	return append(n.opts.Config.SandboxWarnings(n.opts.Host.FS), host.ResolverFileWarnings(n.opts.Host.FS)...)
}
