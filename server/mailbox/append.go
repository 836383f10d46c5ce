package mailbox

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

const (
	maxInMemoryBytes = 32 << 10   // larger uploads go to a file, because they may be slow and numerous
	tempPrefix       = "mailbox-" // name prefix of temporary files
)

// CheckAppend checks whether a message of the given size can be stored now. It returns mail.Invalid if the message
// exceeds the size limit, mail.OverQuota if the account is full, or the reason why the node cannot accept mail.
func (m *Mailbox) CheckAppend(size int64) error {
	if limit := m.service.MaxMessageBytes(); size > limit {
		return mail.Failf(mail.Invalid, "message exceeds the size limit of %s", mail.Size(limit))
	}
	used, limit, err := m.Quota()
	if err == nil && size > limit-used {
		err = folders.QuotaError(used, limit)
	}
	if err == nil {
		err = m.checkMessageLimit(1)
	}
	if admit := m.service.deps.Admit; err == nil && admit != nil {
		err = admit()
	}
	return err
}

// An account may have one message per quotaPerMessage bytes of quota, and at least minMessageLimit. The quota
// counts only message data, but even a one-byte message has records that use space on every node.
const (
	quotaPerMessage = 1 << 10
	minMessageLimit = 1000
)

// checkMessageLimit returns mail.OverQuota if n more messages would exceed the account's message limit. The limit
// applies to uploads and copies, not to incoming mail.
func (m *Mailbox) checkMessageLimit(n int) error {
	a, err := m.account()
	if err != nil {
		return err
	}
	quotaBytes := m.service.deps.Limits().QuotaOf(a)
	u, err := m.service.deps.Quota.Usage(m.Login)
	if limit := max(quotaBytes/quotaPerMessage, minMessageLimit); err == nil && u.Messages+int64(n) > limit {
		err = mail.Failf(mail.OverQuota, "limit of %d messages reached; delete some messages", limit)
	}
	return err
}

// Append stores a message in a folder and returns its UID. It reads exactly size bytes from r, unless CheckAppend
// rejects the message. Bare LFs are converted to CRLF. A zero date means the current time.
func (m *Mailbox) Append(ctx context.Context, folder folders.FolderID, r io.Reader, size int64, date mail.Time, flags folders.FlagSet) (folders.UID, error) {
	if size <= 0 {
		return 0, mail.Fail(mail.Invalid, "the message is empty")
	}
	if err := m.CheckAppend(size); err != nil {
		return 0, err
	}
	return m.service.receive(r, size, func(body io.Reader, size int64) (folders.UID, error) {
		return m.store.AppendMail(ctx, folders.Append{Login: m.Login, Folder: folder, Size: size, Date: date, FlagSet: flags}, body)
	})
}

// receive reads an upload of size bytes into memory or a temporary file, converts bare LFs to CRLF, and passes the
// result to store.
func (s *Service) receive(r io.Reader, size int64, store func(body io.Reader, size int64) (folders.UID, error)) (_ folders.UID, err error) {
	if size <= maxInMemoryBytes {
		var buf bytes.Buffer
		if size, err = copyWithCRLF(&buf, r, size); err != nil {
			return 0, err
		}
		return store(&buf, size)
	}
	f, err := s.createTemp()
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if size, err = copyWithCRLF(f, r, size); err != nil {
		return 0, err
	}
	return store(io.NewSectionReader(f, 0, size), size)
}

// TempFile is a temporary file for customers' data. It is encrypted if the node encrypts its data, so it can only be
// appended to and read through this handle.
type TempFile struct {
	vfs.File
	fsys vfs.FS
	name string
}

// CreateTemp creates a temporary file, unless the node cannot accept mail now.
func (s *Service) CreateTemp() (*TempFile, error) {
	if s.deps.Admit != nil {
		if err := s.deps.Admit(); err != nil {
			return nil, err
		}
	}
	return s.createTemp()
}

func (s *Service) createTemp() (*TempFile, error) {
	fsys := s.deps.Host.FS
	name := fsys.PathJoin(s.deps.TempDir, tempPrefix+strconv.FormatUint(s.tempSeq.Add(1), 10))
	f, err := fsys.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("create temporary message file: %w", err)
	}
	return &TempFile{f, fsys, name}, nil
}

// Close closes and removes the file.
func (f *TempFile) Close() error { return errors.Join(f.File.Close(), f.fsys.Remove(f.name)) }

// copyWithCRLF copies size bytes from src, converting bare LFs to CRLF, and returns the number of bytes written.
func copyWithCRLF(dst io.Writer, src io.Reader, size int64) (written int64, err error) {
	r, w := bufio.NewReader(io.LimitReader(src, size)), bufio.NewWriter(dst)
	for last := byte(0); size > 0; {
		line, err := r.ReadSlice('\n')
		if size -= int64(len(line)); err != nil && err != bufio.ErrBufferFull && size > 0 {
			return 0, mail.Failf(mail.Invalid, "incomplete message: %w", err)
		}
		line, hasLF := bytes.CutSuffix(line, []byte("\n"))
		if len(line) > 0 {
			last = line[len(line)-1]
		}
		eol := ""
		if hasLF {
			if eol = "\r\n"; last == '\r' {
				eol = "\n"
			}
			last = '\n'
		}
		w.Write(line)
		if _, err := w.WriteString(eol); err != nil { // also reports an error from the preceding Write
			return 0, err
		}
		written += int64(len(line) + len(eol))
	}
	return written, w.Flush()
}

// removeTempFiles removes temporary files left by an earlier run. No mail is lost, because those uploads were never
// acknowledged.
func (s *Service) removeTempFiles() error {
	fsys, dir := s.deps.Host.FS, s.deps.TempDir
	if err := fsys.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for large messages: %w", err)
	}
	names, err := fsys.List(dir)
	for _, name := range names {
		if err == nil && strings.HasPrefix(name, tempPrefix) {
			err = fsys.Remove(fsys.PathJoin(dir, name))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove stale temporary files: %w", err)
	}
	return nil
}
