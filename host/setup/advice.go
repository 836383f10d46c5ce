package setup

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"bsmtpd/host"
)

// certGroup is the group through which Debian's services share TLS keys. Taking a file out of it would lock them out.
const certGroup = "ssl-cert"

// AccessAdvice says how to let u reach and read a secret file, and keep other users out. The commands in it can be
// pasted into a shell in any directory. For a directory, it says how to let u enter it.
func (u User) AccessAdvice(name string) string {
	if u.IsCurrent() { // a service manager may have chosen another group
		u = User{Name: host.UserName(os.Geteuid()), uid: os.Geteuid(), gid: os.Getegid()}
	}
	if absolute, err := Abs(name); err == nil {
		name = absolute
	}
	target, _ := Resolve(name)
	fix := accessFix{user: u, groups: append(u.groups(), uint32(u.gid))}
	for _, dir := range slices.Concat(parents(name), parents(cmp.Or(target, name))) {
		if !fix.allowDir(dir) {
			return "user " + u.Name + " cannot enter " + dir + ", so move the file to another directory, such as /etc/bsmtpd"
		}
	}
	if info, err := os.Stat(name); err == nil && info.IsDir() {
		fix.allowDir(name)
	} else {
		fix.allowFile(name)
	}
	if len(fix.commands) == 0 {
		return "check the access of user " + u.Name + ` with "namei -l ` + host.ShellQuote(name) + `", and any ACL or security policy`
	}
	advice := `run "` + strings.Join(fix.commands, " && ") + `"`
	if fix.needsRoot {
		advice += " as root"
	}
	if fix.joinsGroup {
		advice += ", and try again; a running server needs a restart"
	}
	return advice
}

// parents returns the directories above a path, outermost first.
func parents(name string) []string {
	dir := filepath.Dir(name)
	if dir == name {
		return nil
	}
	return append(parents(dir), dir)
}

// accessFix collects the commands that give a user access to a path.
type accessFix struct {
	user                  User
	groups                []uint32
	commands              []string
	needsRoot, joinsGroup bool
}

func (f *accessFix) add(command, argument string) {
	if command += " " + host.ShellQuote(argument); !slices.Contains(f.commands, command) {
		f.commands = append(f.commands, command)
	}
}

// giveToGroup gives a path to the user's group, with the given mode.
func (f *accessFix) giveToGroup(name, mode string) {
	f.add("chgrp "+host.ShellQuote(host.GroupName(f.user.gid)), name)
	f.add("chmod "+mode, name)
	f.needsRoot = true
}

// useGroup reports whether the current group of a path can give the user a permission. It adds the user to certGroup
// if that is all it takes.
func (f *accessFix) useGroup(info fs.FileInfo, permission fs.FileMode) bool {
	gid := info.Sys().(*syscall.Stat_t).Gid
	switch {
	case info.Mode()&permission == 0:
		return false
	case slices.Contains(f.groups, gid):
		return true
	case host.GroupName(int(gid)) != certGroup:
		return false
	}
	f.add("usermod -aG "+certGroup, f.user.Name)
	f.needsRoot, f.joinsGroup = true, true
	return true
}

// allowDir lets the user enter a directory. It returns false if that would open a home directory, which the systemd
// unit hides in any case, or lock out another group.
func (f *accessFix) allowDir(dir string) bool {
	info, err := os.Stat(dir)
	if err != nil { // behind a directory that this process cannot enter
		if !f.joinsGroup {
			f.giveToGroup(dir, "g=rx")
		}
		return true
	}
	switch owner := info.Sys().(*syscall.Stat_t); {
	case f.user.uid == 0:
	case int(owner.Uid) == f.user.uid:
		if info.Mode()&0o100 == 0 {
			f.add("chmod u+rx", dir)
		}
	case info.Mode()&0o001 != 0 && !slices.Contains(f.groups, owner.Gid), f.useGroup(info, 0o010):
	case dir == "/root", dir == "/home", filepath.Dir(dir) == "/home", owner.Gid != 0 && info.Mode()&0o010 != 0:
		return false
	default:
		f.giveToGroup(dir, "g=rx")
	}
	return true
}

// allowFile lets the user read a file, and removes the access of other users.
func (f *accessFix) allowFile(name string) {
	info, err := os.Stat(name)
	if err != nil { // behind a directory that this process cannot enter
		if !f.joinsGroup {
			f.giveToGroup(name, "640")
		}
		return
	}
	owner := int(info.Sys().(*syscall.Stat_t).Uid)
	f.needsRoot = f.needsRoot || owner != os.Geteuid()
	switch {
	case f.user.uid != 0 && owner != f.user.uid && !f.useGroup(info, 0o040):
		f.giveToGroup(name, "640")
	case owner == f.user.uid && info.Mode()&0o400 == 0:
		f.add("chmod u+r,o-rwx", name)
	case info.Mode()&0o007 != 0:
		f.add("chmod o-rwx", name)
	}
}
