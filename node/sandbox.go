package node

import (
	"bsmtpd/host"
	"bsmtpd/node/clusteradmin"
)

// enterSandbox drops the privileges that only startup needs. It is called after the ports are bound and the
// directories are created.
func (n *Node) enterSandbox() error {
	if n.opts.EnterSandbox == nil {
		return nil
	}
	if !n.testCopy {
		n.pickup.MakeDir() // pickup's Run reports any error
	}
	status, err := n.opts.EnterSandbox()
	if err != nil {
		return err
	}
	n.sandbox.Store(&status)
	gauge := n.reg.GaugeVec("sandbox_active", "1 if the sandbox layer is active: dropped privileges, file access restrictions (landlock) or system call filter (seccomp). "+
		"If 0, see bsmtpd status.", "by")
	for layer, active := range map[string]bool{"privileges": status.Unprivileged, "landlock": status.Landlock, "seccomp": status.Seccomp} {
		if g := gauge.WithLabelValues(layer); active {
			g.Set(1)
		}
	}
	n.log.Info("confinement", "is", clusteradmin.SandboxToWire(&status).String(), "reads", status.ReadPaths, "writes", status.WritePaths)
	return nil
}

// sandboxWarnings returns warnings about files that have become inaccessible in the Landlock sandbox.
func (n *Node) sandboxWarnings() []string {
	if status := n.sandbox.Load(); status == nil || !status.Landlock {
		return nil
	}
	return append(n.opts.Config.SandboxWarnings(n.opts.Host.FS), host.ResolverFileWarnings(n.opts.Host.FS)...)
}
