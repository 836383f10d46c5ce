package datadir

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// locate decides which state to salvage. During a resync the data directory itself holds an incomplete
// state, and the complete one is in a subdirectory. It reports the old states that it does not choose.
func (s *salvage) locate() error {
	from := s.opts.From
	damaged, _ := OldDirs(s.host, from, DamagedPrefix) // identify reports an unreadable directory
	diverged, _ := OldDirs(s.host, from, DivergedPrefix)
	var old, complete []string
	for _, name := range slices.Concat(damaged, diverged) {
		dir := path.Join(from, name)
		if old = append(old, dir); s.wasReady(dir, true) {
			complete = append(complete, dir)
		}
	}
	r, err := LoadResync(s.host, from)
	begun := r != nil && r.OldDir != ""
	switch {
	case r == nil && err == nil, s.wasReady(from, !begun), len(complete) == 0:
	case begun && slices.Contains(complete, path.Join(from, r.OldDir)) && (r.Moved || s.wasReady(path.Join(from, r.OldDir), false)):
		s.source, s.moving = path.Join(from, r.OldDir), !r.Moved
	case len(complete) == 1: // a resync has interrupted an earlier one
		s.source = complete[0]
	default:
		return mail.Failf(mail.Conflict, "%s is in a resync and has several old states (%s): name the newest with --data", from, strings.Join(complete, ", "))
	}
	for _, dir := range old {
		if dir != s.source {
			s.report(spool.Finding{Kind: spool.FindingCheck, Text: fmt.Sprintf("the old state in %s was not read and may hold other messages: salvage it separately with --data", dir)})
		}
	}
	return nil
}

// wasReady reports whether the state in a directory was ever complete. It returns ifUnknown if the
// identity is unreadable.
func (s *salvage) wasReady(dir string, ifUnknown bool) bool {
	id, err := readIdentity(s.host, dir, "", []string{LogDir, StateDir, SnapshotDir})
	if err != nil {
		return ifUnknown
	}
	return id.Ready
}

// parentOf returns the directory that contains a folder of the state to salvage.
func (s *salvage) parentOf(folder string) string {
	if _, err := s.host.FS.Stat(path.Join(s.source, folder)); err != nil && s.moving {
		return s.opts.From
	}
	return s.source
}

// folder returns the path of a folder of the state to salvage.
func (s *salvage) folder(name string) string { return path.Join(s.parentOf(name), name) }
