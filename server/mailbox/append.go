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
	"bsmtpd/quota"
	"bsmtpd/spool/folders"
)

const (
	maxInMemoryBytes = 32 << 10   // a larger message comes into a file: its line may be slow, and many may come at once
	tempPrefix       = "mailbox-" // of the names of those files
)

// CheckAppend says why a message of a size cannot be put into a folder now: mail.Invalid if it is too large for
// any, OverQuota, or the node's own trouble.
func (m *Mailbox) CheckAppend(size int64) error {
	if limit := m.service.MaxMessageBytes(); size > limit {
		return mail.Fail(mail.Invalid, fmt.Sprintf("message exceeds the size limit of %s", mail.Size(limit)))
	}
	used, limit, err := m.Quota()
	if err == nil && !quota.Fits(quota.Usage{Bytes: used}, size, limit) {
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

// The quota counts texts, and a text may be one byte. The rows of a message take room on every node all the same.
const (
	quotaPerMessage = 1 << 10
	minMessageLimit = 1000
)

// checkMessageLimit says why a customer cannot make so many more messages himself. Mail that comes is not asked.
func (m *Mailbox) checkMessageLimit(n int) error {
	_, quotaBytes, err := m.Quota()
	if err != nil {
		return err
	}
	u, err := m.service.deps.Quota.Usage(m.Login)
	if limit := max(quotaBytes/quotaPerMessage, minMessageLimit); err == nil && u.Messages+int64(n) > limit {
		err = mail.Fail(mail.OverQuota, fmt.Sprintf("limit of %d messages reached; delete some messages", limit))
	}
	return err
}

// Append puts a message into a folder, and gives its number. Exactly size bytes are read of text, unless
// it does not fit; lines that end in LF alone get their CR. date 0 is now.
func (m *Mailbox) Append(ctx context.Context, folder folders.FolderID, r io.Reader, size int64, date mail.Time, flags folders.FlagSet) (folders.UID, error) {
	if size <= 0 {
		return 0, mail.Fail(mail.Invalid, "the message is empty")
	}
	if err := m.CheckAppend(size); err != nil {
		return 0, err
	}
	c := folders.Append{Login: m.Login, Folder: folder, Date: date, FlagSet: flags}
	var err error
	if size <= maxInMemoryBytes {
		var buf bytes.Buffer
		if c.Size, err = copyWithCRLF(&buf, r, size); err != nil {
			return 0, err
		}
		return m.store.AppendMail(ctx, c, &buf)
	}
	fsys := m.service.deps.Host.FS
	name := fsys.PathJoin(m.service.deps.TempDir, tempPrefix+strconv.FormatUint(m.service.tempSeq.Add(1), 10))
	f, err := fsys.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, fmt.Errorf("create temporary message file: %w", err)
	}
	defer fsys.Remove(name)
	defer f.Close()
	if c.Size, err = copyWithCRLF(f, r, size); err != nil {
		return 0, err
	}
	return m.store.AppendMail(ctx, c, io.NewSectionReader(f, 0, c.Size))
}

// copyWithCRLF copies size bytes, with a CR before each LF that has none, and says how many that made.
func copyWithCRLF(dst io.Writer, src io.Reader, size int64) (written int64, err error) {
	r, w := bufio.NewReader(io.LimitReader(src, size)), bufio.NewWriter(dst)
	for last := byte(0); size > 0; {
		line, err := r.ReadSlice('\n')
		if size -= int64(len(line)); err != nil && err != bufio.ErrBufferFull && size > 0 {
			return 0, &mail.Error{Kind: mail.Invalid, Err: fmt.Errorf("incomplete message: %w", err)}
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
		if _, err := w.WriteString(eol); err != nil { // it keeps the first
			return 0, err
		}
		written += int64(len(line) + len(eol))
	}
	return written, w.Flush()
}

// removeTempFiles removes what an earlier run has left: no mail, for nothing in it was acknowledged.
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
