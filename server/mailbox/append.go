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
	inMemory   = 32 << 10   // a larger message comes into a file: its line may be slow, and many may come at once
	tempPrefix = "mailbox-" // of the names of those files
)

// Fits says why a message of a size cannot be put into a folder now: mail.Invalid if it is too large for
// any, OverQuota, or the node's own trouble.
func (b *Box) Fits(size int64) error {
	if most := b.desk.Largest(); size > most {
		return mail.Fail(mail.Invalid, fmt.Sprintf("message exceeds the size limit of %s", mail.Size(most)))
	}
	used, most, err := b.Room()
	if err == nil && !quota.Fits(quota.Usage{Bytes: used}, size, most) {
		err = folders.QuotaError(used, most)
	}
	if err == nil {
		err = b.fitsMore(1)
	}
	if admit := b.desk.deps.Admit; err == nil && admit != nil {
		err = admit()
	}
	return err
}

// The quota counts texts, and a text may be one byte. The rows of a message take room on every node all the same.
const (
	roomOfMessage = 1 << 10
	leastMessages = 1000
)

// fitsMore says why a customer cannot make so many more messages himself. Mail that comes is not asked.
func (b *Box) fitsMore(n int) error {
	_, room, err := b.Room()
	if err != nil {
		return err
	}
	u, err := b.desk.deps.Quota.Usage(b.Login)
	if most := max(room/roomOfMessage, leastMessages); err == nil && u.Messages+int64(n) > most {
		err = mail.Fail(mail.OverQuota, fmt.Sprintf("limit of %d messages reached; delete some messages", most))
	}
	return err
}

// Append puts a message into a folder, and gives its number. Exactly size bytes are read of text, unless
// it does not fit; lines that end in LF alone get their CR. date 0 is now.
func (b *Box) Append(ctx context.Context, in folders.FolderID, text io.Reader, size int64, date mail.Time, marks folders.FlagSet) (folders.UID, error) {
	if size <= 0 {
		return 0, mail.Fail(mail.Invalid, "the message is empty")
	}
	if err := b.Fits(size); err != nil {
		return 0, err
	}
	c := folders.Append{Login: b.Login, Folder: in, Date: date, FlagSet: marks}
	var err error
	if size <= inMemory {
		var whole bytes.Buffer
		if c.Size, err = mendLines(&whole, text, size); err != nil {
			return 0, err
		}
		return b.keeper.AppendMail(ctx, c, &whole)
	}
	files := b.desk.deps.Host.FS
	name := files.PathJoin(b.desk.deps.TempDir, tempPrefix+strconv.FormatUint(b.desk.temps.Add(1), 10))
	f, err := files.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, fmt.Errorf("create temporary message file: %w", err)
	}
	defer files.Remove(name)
	defer f.Close()
	if c.Size, err = mendLines(f, text, size); err != nil {
		return 0, err
	}
	return b.keeper.AppendMail(ctx, c, io.NewSectionReader(f, 0, c.Size))
}

// mendLines copies size bytes, with a CR before each LF that has none, and says how many that made.
func mendLines(to io.Writer, from io.Reader, size int64) (written int64, err error) {
	r, w := bufio.NewReader(io.LimitReader(from, size)), bufio.NewWriter(to)
	for last := byte(0); size > 0; {
		line, err := r.ReadSlice('\n')
		if size -= int64(len(line)); err != nil && err != bufio.ErrBufferFull && size > 0 {
			return 0, &mail.Error{Kind: mail.Invalid, Err: fmt.Errorf("incomplete message: %w", err)}
		}
		line, ended := bytes.CutSuffix(line, []byte("\n"))
		if len(line) > 0 {
			last = line[len(line)-1]
		}
		end := ""
		if ended {
			if end = "\r\n"; last == '\r' {
				end = "\n"
			}
			last = '\n'
		}
		w.Write(line)
		if _, err := w.WriteString(end); err != nil { // it keeps the first
			return 0, err
		}
		written += int64(len(line) + len(end))
	}
	return written, w.Flush()
}

// dropTemps removes what an earlier run has left: no mail, for nothing in it was acknowledged.
func (d *Desk) dropTemps() error {
	files, dir := d.deps.Host.FS, d.deps.TempDir
	if err := files.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for large messages: %w", err)
	}
	names, err := files.List(dir)
	for _, name := range names {
		if err == nil && strings.HasPrefix(name, tempPrefix) {
			err = files.Remove(files.PathJoin(dir, name))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove stale temporary files: %w", err)
	}
	return nil
}
