package loginevents

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
)

const (
	fileSuffix   = ".login"
	reasonSuffix = ".reason"
	badDir       = "bad"
	dirMode      = 0o750
	maxNameBytes = 200  // length of a login file's name
	maxBadFiles  = 1000 // files kept in bad/, not counting their reason files
	fileTimeout  = 10 * time.Second
)

// fileProgress records how much of a partly processed login file has been committed. It is kept only in memory. After a
// crash the whole file is processed again, which is safe because repeated events are harmless (see
// directory.Event.Apply).
type fileProgress struct {
	name    string
	sum     [sha256.Size]byte
	applied int // number of events committed
}

// watchFiles processes files in the watched directory until ctx is canceled.
func (s *Server) watchFiles(ctx context.Context) error {
	var p fileProgress
	host.WatchDir(ctx, s.host.FS, s.dir, s.cfg.Files.RescanInterval, func() { s.readFiles(ctx, &p) }, func(err error) {
		s.log.Warn("cannot watch the login directory; falling back to polling", "dir", s.dir, "every", s.cfg.Files.RescanInterval, "error", err)
	})
	return nil
}

// readFiles processes the login files in name order. It stops at a file that cannot be committed or removed, so
// that later files do not overtake it.
func (s *Server) readFiles(ctx context.Context, p *fileProgress) {
	names, err := s.host.FS.List(s.dir)
	if err != nil {
		s.log.Error("cannot read the login directory", "dir", s.dir, "error", err)
		s.dirErr.Store(&err)
		return
	}
	s.dirErr.Store(nil)
	slices.Sort(names)
	removed := false
	for _, name := range names {
		if !strings.HasSuffix(name, fileSuffix) || strings.HasPrefix(name, ".") {
			continue
		}
		if ctx.Err() != nil {
			return
		}
		if err := s.readFile(ctx, p, name); err != nil {
			s.metrics.files.WithLabelValues("failed").Inc()
			s.log.Warn("cannot process login file; will retry", "file", name, "error", err)
			break
		}
		removed = true
	}
	if !removed {
		return
	}
	if err := host.SyncDir(s.host.FS, s.dir); err != nil {
		s.log.Warn("cannot sync the login directory", "dir", s.dir, "error", err)
	}
}

// readFile submits the events of one file and removes it, or moves it to bad/ if it is invalid. An error means that
// the file should be retried.
func (s *Server) readFile(ctx context.Context, p *fileProgress, name string) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	path := s.host.FS.PathJoin(s.dir, name)
	data, err := s.loadFile(path, name)
	var bad *badFileError
	switch {
	case errors.As(err, &bad):
		return s.moveToBadDir(name, bad.reason)
	case errors.Is(err, fs.ErrNotExist):
		return nil // removed since the directory was listed
	case err != nil:
		return err
	}
	events, err := parseFile(data, s.settings.Load().stripRealm)
	if err != nil {
		return s.moveToBadDir(name, err.Error())
	}
	sum := sha256.Sum256(data)
	if p.name != name || p.sum != sum {
		*p = fileProgress{name: name, sum: sum}
	}
	for p.applied < len(events) {
		e := events[p.applied]
		err := s.submitFileEvent(ctx, e.event, fmt.Sprintf("%s:%d", name, e.line))
		if isPermanent(err) {
			return s.moveToBadDir(name, fmt.Sprintf("line %d: %v; the lines before it were applied", e.line, err))
		}
		if err != nil {
			return err
		}
		p.applied++
	}
	if err := s.host.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("events recorded, but cannot remove the file: %w", err)
	}
	*p = fileProgress{}
	s.metrics.files.WithLabelValues("done").Inc()
	return nil
}

func (s *Server) submitFileEvent(ctx context.Context, e directory.Event, from string) error {
	ctx, cancel := context.WithTimeout(ctx, fileTimeout)
	defer cancel()
	_, err := s.submit(ctx, e, from)
	return err
}

// badFileError reports that a login file is permanently unreadable.
type badFileError struct{ reason string }

func (e *badFileError) Error() string { return e.reason }

func (s *Server) loadFile(path, name string) ([]byte, error) {
	if len(name) > maxNameBytes {
		return nil, &badFileError{fmt.Sprintf("the name is longer than %d bytes", maxNameBytes)}
	}
	data, err := host.ReadRegular(s.host.FS, path, maxFileBytes)
	var limitErr *host.LimitError
	switch {
	case errors.Is(err, host.ErrNotRegular):
		return nil, &badFileError{"not a regular file; links are not followed"}
	case errors.Is(err, fs.ErrPermission):
		return nil, &badFileError{"permission denied; check the file's owner and mode"}
	case errors.As(err, &limitErr):
		return nil, &badFileError{fmt.Sprintf("larger than %d bytes; split the file", maxFileBytes)}
	}
	return data, err
}

// makeDir creates the watched directory and its bad/ subdirectory.
func (s *Server) makeDir() error {
	if err := s.host.FS.MkdirAll(s.dir, dirMode); err != nil {
		return err
	}
	bad, err := s.openBadDir()
	if err != nil {
		return err
	}
	return bad.Close()
}

// openBadDir opens bad/, replacing a symbolic link with a directory. Otherwise a user with write access to the
// watched directory could make the server write and delete files elsewhere.
func (s *Server) openBadDir() (host.Dir, error) {
	for tries := 3; ; tries-- {
		bad, err := s.host.FS.OpenSubdir(s.dir, badDir)
		if !errors.Is(err, host.ErrSymlink) || tries == 0 {
			return bad, err
		}
		s.log.Warn("removing a link found in place of the directory for bad login files", "why", err)
		if err := s.host.FS.Remove(s.host.FS.PathJoin(s.dir, badDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
}

// moveToBadDir moves a file to bad/ and adds a reason file. The reason is written first, so a crash in between
// leaves the login file to be processed again.
func (s *Server) moveToBadDir(name, reason string) error {
	bad, err := s.openBadDir()
	if err != nil {
		return fmt.Errorf("invalid file (%s); cannot open the directory for bad files: %w", reason, err)
	}
	defer bad.Close()
	badName := badFileName(name)
	msg := fmt.Sprintf("%s: %s\nno events from this file were applied unless stated above; correct the file and move it back\n", name, reason)
	if err := bad.Write(badName+reasonSuffix, []byte(msg)); err != nil {
		return fmt.Errorf("invalid file (%s); cannot write the reason file: %w", reason, err)
	}
	if err := bad.MoveIn(name, badName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("invalid file (%s); cannot move it to %s/: %w", reason, badDir, err)
	}
	s.metrics.files.WithLabelValues("bad").Inc()
	s.log.Warn("invalid login file moved aside", "file", name, "to", s.host.FS.PathJoin(s.dir, badDir, badName), "reason", reason)
	s.pruneBadDir(bad)
	return nil
}

// badFileName returns a file's name in bad/, shortened if necessary so that the reason suffix fits.
func badFileName(name string) string {
	if len(name) <= maxNameBytes {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return name[:maxNameBytes/2] + "-" + hex.EncodeToString(sum[:8]) + fileSuffix
}

// pruneBadDir removes the oldest files beyond maxBadFiles.
func (s *Server) pruneBadDir(bad host.Dir) {
	names, err := bad.List()
	if err != nil {
		s.log.Warn("cannot list bad login files", "dir", s.host.FS.PathJoin(s.dir, badDir), "error", err)
		return
	}
	type entry struct {
		name    string
		modTime time.Time
	}
	var entries []entry
	for _, n := range names {
		base, isReason := strings.CutSuffix(n, reasonSuffix)
		if !isReason {
			continue // every bad file has a reason file
		}
		if info, err := bad.Stat(n); err == nil {
			entries = append(entries, entry{base, info.ModTime()})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int {
		if c := a.modTime.Compare(b.modTime); c != 0 {
			return c
		}
		return strings.Compare(a.name, b.name)
	})
	for _, p := range entries[:max(0, len(entries)-maxBadFiles)] {
		for _, n := range []string{p.name, p.name + reasonSuffix} {
			if err := bad.RemoveAll(n); err != nil && !errors.Is(err, fs.ErrNotExist) {
				s.log.Warn("cannot remove an old bad login file", "file", n, "error", err)
			}
		}
	}
}
