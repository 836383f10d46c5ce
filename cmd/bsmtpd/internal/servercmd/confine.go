package servercmd

import (
	"fmt"

	"bsmtpd/host"
	"bsmtpd/host/sandbox"
	"bsmtpd/node/config"
)

// asUser does what is to be done first, and then gives up root for node.user. A data directory that
// may be new is made for that user before; made says so.
func asUser(source config.Options, conf *config.Config, mayBeNew bool, first func() error) (made bool, err error) {
	var user *sandbox.User
	if conf.Node.User != "" {
		if user, err = sandbox.TargetUser(conf.Node.User); err != nil {
			return false, fmt.Errorf("node.user: %w", err)
		}
	}
	if user == nil {
		return false, first()
	}
	if mayBeNew {
		if made, err = user.CreateDir(conf.Node.DataDir); err != nil {
			return false, fmt.Errorf("create the data directory for %s: %w", user.Name, err)
		}
	}
	if err = first(); err == nil {
		if err = user.Switch(); err != nil {
			err = fmt.Errorf("node.user: %w", err)
		}
	}
	if err != nil {
		return made, err
	}
	// Better now than at the first reload.
	if _, err := config.Load(source); err != nil {
		return made, fmt.Errorf("node.user: %s must be able to read the configuration and the files it references: %w", user.Name, err)
	}
	return made, nil
}

// confinement gives what confines this process when its node has been built.
func confinement(source config.Options, conf *config.Config, handed *host.InheritedSockets) func() (host.SandboxStatus, error) {
	want := conf.Node.Sandbox
	plan := sandbox.Policy{Privileges: sandbox.Mode(want.Privileges), Landlock: sandbox.Mode(want.Landlock), Seccomp: sandbox.Mode(want.Seccomp)}
	if source.File != "" {
		plan.ReadPaths = append(plan.ReadPaths, source.File)
	}
	for _, p := range conf.Paths() {
		switch p.Access {
		case config.AccessRead:
			plan.ReadPaths = append(plan.ReadPaths, p.Name)
		case config.AccessWrite:
			plan.WriteDirs = append(plan.WriteDirs, p.Name)
		case config.AccessDropDir:
			plan.DropDirs = append(plan.DropDirs, p.Name)
		}
	}
	return func() (host.SandboxStatus, error) {
		if err := handed.CheckAllUsed(); err != nil {
			return host.SandboxStatus{}, err
		}
		return sandbox.ConfineNode(plan)
	}
}
