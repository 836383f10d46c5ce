package sendmail

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/server/pickup/maildrop"
)

// Exit codes from sysexits.h, on which callers of sendmail depend.
const (
	exUsage      = 64
	exDataErr    = 65
	exNoUser     = 67
	exCantCreate = 73
	exTempFail   = 75
)

func exitErrorf(code int, format string, args ...any) error {
	return &cli.ExitError{Code: code, Err: fmt.Errorf("sendmail: "+format, args...)}
}

// submission holds the envelope and options for a message submitted on standard input.
type submission struct {
	envelope             maildrop.Envelope
	recipientsFromHeader bool // also take recipients from the header (-t)
	ignoreDots           bool // a line with a single dot does not end the message (-i)
}

// submit reads a message from standard input and writes it to the pickup directory, from which the server collects
// it.
func submit(a *cli.App, s *submission) error {
	data, err := s.readMessage(a.In)
	if err != nil {
		return err
	}
	if s.recipientsFromHeader {
		var recipients []string
		if data, recipients = extractRecipients(data); len(recipients) == 0 && len(s.envelope.To) == 0 {
			return exitErrorf(exUsage, "the message has no recipients in To, Cc or Bcc")
		}
		s.envelope.To = append(s.envelope.To, recipients...)
	}
	switch {
	case len(s.envelope.To) == 0:
		return exitErrorf(exUsage, "no recipients; specify them as arguments, or use -t")
	case len(s.envelope.To) > maildrop.MaxRecipients:
		return exitErrorf(exDataErr, "too many recipients (%d); the limit is %d", len(s.envelope.To), maildrop.MaxRecipients)
	}
	for _, to := range s.envelope.To {
		if to == "" || strings.ContainsAny(to, " \t\r\n<>,") {
			return exitErrorf(exNoUser, "invalid address %q", to)
		}
	}
	file, err := maildrop.Encode(s.envelope, data)
	if err != nil {
		return exitErrorf(exDataErr, "%w", err)
	}
	return writeToMaildrop(a, file)
}

// readMessage reads the message up to EOF or, unless ignoreDots is set, a line with a single dot.
func (s *submission) readMessage(in io.Reader) ([]byte, error) {
	var data bytes.Buffer
	r := bufio.NewReader(io.LimitReader(in, maildrop.MaxMessageBytes+1))
	for {
		line, err := r.ReadBytes('\n')
		if !s.ignoreDots && len(line) > 0 && strings.TrimRight(string(line[:min(len(line), 3)]), "\r\n") == "." {
			break
		}
		data.Write(line)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, exitErrorf(exTempFail, "read the message: %w", err)
		}
	}
	if data.Len() > maildrop.MaxMessageBytes {
		return nil, exitErrorf(exDataErr, "the message is larger than %d MiB", maildrop.MaxMessageBytes>>20)
	}
	return normalizeMessage(data.Bytes()), nil
}

// writeToMaildrop writes file to the pickup directory atomically and durably. The name is random so that other
// users cannot guess it: all users may write to the directory, but they cannot list it.
func writeToMaildrop(a *cli.App, file []byte) error {
	dir := cmp.Or(a.Getenv("BSMTPD_RELAY_PICKUP_DIR"), maildrop.DefaultDir)
	rng := a.Host.Rand("drop")
	name := fmt.Sprintf("%016x%016x", rng.Uint64(), rng.Uint64())
	tmpPath := filepath.Join(dir, "."+name)
	f, err := a.Host.FS.Create(tmpPath, vfs.WriteCategoryUnspecified)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return exitErrorf(exCantCreate, "local mail submission is not enabled: directory %s does not exist; set relay.pickup.dir", dir)
	case errors.Is(err, fs.ErrPermission):
		return exitErrorf(exCantCreate, "cannot write to the pickup directory: %w; its mode must be 1733", err)
	case err != nil:
		return exitErrorf(exTempFail, "%w", err)
	}
	defer f.Close()
	_, err = f.Write(file)
	if err == nil {
		err = a.Host.FS.Chmod(tmpPath, 0o644) // the server must be able to read it, whatever the umask
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = a.Host.FS.Rename(tmpPath, filepath.Join(dir, name+maildrop.Suffix))
	}
	if err != nil {
		a.Host.FS.Remove(tmpPath)
		return exitErrorf(exTempFail, "cannot write the message: %w", err)
	}
	// The directory is not readable, so it cannot be synced. On common file systems, syncing the file also persists
	// its new name.
	f.Sync()
	return nil
}
