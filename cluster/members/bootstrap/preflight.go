package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
)

// CheckStart returns an error if the named node could not start on a data directory, and warnings about what the
// start does or needs. hasPort is true if the node has a cluster port. CheckStart reads neither the log nor the state
// store, and takes no lock.
func CheckStart(h host.Host, dir, node string, hasPort bool) (warnings []string, err error) {
	defer func() { err = datadir.ExplainPermissions(h, dir, err) }()
	id, fresh, err := datadir.LoadIdentity(h, dir, "", true)
	if err != nil {
		return nil, err
	}
	if fresh {
		if hasPort {
			warnings = append(warnings, fmt.Sprintf(`data directory %s is missing or empty, so the server starts only after "bsmtpd cluster init" or a join`, dir))
		} else if _, _, err := datadir.LoadIdentity(h, dir, "", false); err != nil { // empty, which "serve --init" accepts
			warnings = append(warnings, err.Error())
		}
		return warnings, host.CheckCanCreate(h.FS, dir)
	}
	if err := host.CheckWritable(h.FS, dir, datadir.LogDir, datadir.StateDir, datadir.SnapshotDir, datadir.RetainedDir); err != nil {
		return nil, err
	}
	switch {
	case id.Node != node && datadir.IsAlone(h, dir, id):
		return []string{fmt.Sprintf("the next start renames node %q to %q, and keeps its accounts and mail", id.Node, node)}, nil
	case id.Node != node:
		return nil, datadir.WrongNodeError(dir, id.Node, node)
	case id.Renaming:
		return nil, nil
	case id.Joined && !hasPort:
		return nil, datadir.NoClusterPortError()
	}
	if err := CheckAdmitted(h, dir, id); err != nil || !hasPort {
		return nil, err
	}
	if _, err := datadir.LoadCertificate(h, dir, id); err != nil && !errors.Is(err, fs.ErrNotExist) { // the first node creates a missing one
		return nil, err
	}
	return nil, nil
}
