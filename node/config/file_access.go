package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"bsmtpd/host"
	"bsmtpd/host/setup"
)

// The system user and the configuration directory of the systemd unit.
const (
	ServiceUser = "bsmtpd"
	ServiceDir  = "/etc/bsmtpd"
)

// serverUser returns the user who must be able to read the configuration and the secrets. If nothing identifies that
// user, it returns the current one and false.
func (l *loader) serverUser() (user setup.User, known bool) {
	value := func(key string) string {
		if s, ok := l.layers.Get(key).(*setting); ok && s != nil {
			return s.value.String()
		}
		return ""
	}
	names := []string{l.opts.User, value("node.user")}
	if dir := value("node.data_dir"); dir != "" {
		owner := host.OwnerName(l.opts.FS, dir)
		if _, err := l.opts.FS.Stat(dir); err == nil && owner != "root" || owner == ServiceUser {
			names = append(names, owner)
		}
	}
	if file, _ := setup.Abs(l.opts.File); filepath.Dir(file) == ServiceDir {
		names = append(names, ServiceUser)
	}
	for _, name := range names {
		if user, err := setup.LookupUser(name); err == nil {
			return user, true
		}
	}
	return setup.User{}, false
}

// accessAdvice says how to make a file readable for the server, but not for other users.
func (l *loader) accessAdvice(file string) string {
	user, _ := l.serverUser()
	return user.AccessAdvice(file)
}

// deniesServer reports whether err means that a file's permissions lock out the server, as opposed to another user
// who runs a command.
func (l *loader) deniesServer(err error) bool {
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, host.ErrOutsideSandbox) {
		return false
	}
	user, known := l.serverUser()
	return known && user.IsCurrent()
}

// withAccessAdvice adds advice to an error from reading a file, if its permissions lock out the server.
func (l *loader) withAccessAdvice(file string, err error) error {
	if l.deniesServer(err) {
		return fmt.Errorf("%w; %s", err, l.accessAdvice(file))
	}
	return err
}

// isWorldAccessible reports whether file is world-readable or world-writable. It returns false on an in-memory file
// system, which has no owners or meaningful permissions.
func (l *loader) isWorldAccessible(file string) bool {
	info, err := l.opts.FS.Stat(file)
	return err == nil && info.Sys() != nil && info.Mode().Perm()&0o006 != 0
}

// checkPrivateFile returns an error if file is missing, a directory, world-readable or world-writable.
func (l *loader) checkPrivateFile(file string) error {
	info, err := l.opts.FS.Stat(file)
	if err != nil {
		return l.withAccessAdvice(file, err)
	}
	if info.IsDir() {
		return fmt.Errorf("%s is a directory; specify a file", file)
	}
	if l.isWorldAccessible(file) {
		return fmt.Errorf("%s is world-readable or world-writable; %s", file, l.accessAdvice(file))
	}
	return nil
}

// checkReadable returns an error if a file's permissions lock out the server. Other errors are left to the component
// that reads the file.
func (l *loader) checkReadable(file string) error {
	if info, err := l.opts.FS.Stat(file); err != nil || info.Sys() == nil || !info.Mode().IsRegular() { // opening a FIFO would block
		return nil
	}
	f, err := l.opts.FS.Open(file)
	if err == nil {
		f.Close()
	}
	if !l.deniesServer(err) {
		return nil
	}
	return l.withAccessAdvice(file, err)
}
