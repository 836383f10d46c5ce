package servercmd

import (
	"fmt"
	"os"

	"bsmtpd/host"
	"bsmtpd/host/sandbox"
	"bsmtpd/node/backup"
	"bsmtpd/node/config"
)

// switchUser calls prepare and then switches from root to node.user, if that is set. If it will switch and
// canCreateDir is true, it first creates a missing data directory for that user, and reports whether it did.
func switchUser(source config.Options, conf *config.Config, canCreateDir bool, prepare func() error) (created bool, err error) {
	var user *sandbox.User
	if conf.Node.User != "" {
		if user, err = sandbox.TargetUser(conf.Node.User); err != nil {
			return false, fmt.Errorf("node.user: %w", err)
		}
	}
	if user == nil {
		return false, prepare()
	}
	if canCreateDir {
		if created, err = user.CreateDir(conf.Node.DataDir); err != nil {
			return false, fmt.Errorf("create the data directory for %s: %w", user.Name, err)
		}
	}
	if err = prepare(); err == nil {
		if err = user.Switch(); err != nil {
			err = fmt.Errorf("node.user: %w", err)
		}
	}
	if err != nil {
		return created, err
	}
	// Fail now, not at the first reload, if the new user cannot read the configuration.
	if _, err := config.Load(source); err != nil {
		return created, fmt.Errorf("node.user: %s must be able to read the configuration and the files it references: %w", user.Name, err)
	}
	return created, nil
}

// createDataDirForUser creates a missing data directory for node.user, if this process is root. The files of a restore
// inherit the directory's owner.
func createDataDirForUser(c config.Node) error {
	if c.User == "" || os.Geteuid() != 0 {
		return nil
	}
	user, err := sandbox.TargetUser(c.User)
	if err != nil || user == nil {
		return nil // the restore works without the user, and the server reports the problem when it starts
	}
	if _, err := user.CreateDir(c.DataDir); err != nil {
		return fmt.Errorf("create the data directory for %s: %w", user.Name, err)
	}
	return nil
}

// sandboxFunc returns the function that sandboxes this process once its node has been constructed.
func sandboxFunc(h host.Host, source config.Options, conf *config.Config, inherited *host.InheritedSockets) func() (host.SandboxStatus, error) {
	settings := conf.Node.Sandbox
	policy := sandbox.Policy{Privileges: sandbox.Mode(settings.Privileges), Landlock: sandbox.Mode(settings.Landlock), Seccomp: sandbox.Mode(settings.Seccomp)}
	if source.File != "" {
		policy.ReadPaths = append(policy.ReadPaths, source.File)
	}
	for _, p := range conf.Paths() {
		switch p.Access {
		case config.AccessRead:
			policy.ReadPaths = append(policy.ReadPaths, p.Name)
		case config.AccessWrite:
			policy.WriteDirs = append(policy.WriteDirs, p.Name)
		case config.AccessDropDir:
			policy.DropDirs = append(policy.DropDirs, p.Name)
		}
	}
	return func() (host.SandboxStatus, error) {
		if err := inherited.CheckAllUsed(); err != nil {
			return host.SandboxStatus{}, err
		}
		// Setting up the sandbox opens each directory, so a backup disk that does not respond must stay outside.
		if dir := conf.Backup.Dir(); dir != "" && backup.ProbeDir(h, conf.Backup, conf.Node.DataDir) == nil {
			policy.WriteDirs = append(policy.WriteDirs, dir)
		}
		return sandbox.ConfineNode(policy)
	}
}
