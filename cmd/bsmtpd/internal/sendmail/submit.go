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

// Exit codes of sendmail, as sysexits.h has them. Programs go by them.
const (
	exUsage      = 64
	exDataErr    = 65
	exNoUser     = 67
	exCantCreate = 73
	exTempFail   = 75
)

func exitWith(code int, format string, args ...any) error {
	return &cli.ExitError{Code: code, Err: fmt.Errorf("sendmail: "+format, args...)}
}

// posting is a message that a program hands to sendmail.
type posting struct {
	letter maildrop.Envelope
	header bool // its header names recipients, too (-t)
	dots   bool // a line with a dot alone is text (-i)
}

// take leaves the message on standard input in the folder from which the node collects it.
func take(a *cli.App, p *posting) error {
	text, err := p.read(a.In)
	if err != nil {
		return err
	}
	if p.header {
		var named []string
		if text, named = withoutBcc(text); len(named) == 0 && len(p.letter.To) == 0 {
			return exitWith(exUsage, "the message has no recipients in To, Cc or Bcc")
		}
		p.letter.To = append(p.letter.To, named...)
	}
	switch {
	case len(p.letter.To) == 0:
		return exitWith(exUsage, "no recipients; specify them as arguments, or use -t")
	case len(p.letter.To) > maildrop.MaxRecipients:
		return exitWith(exDataErr, "too many recipients (%d); the limit is %d", len(p.letter.To), maildrop.MaxRecipients)
	}
	for _, to := range p.letter.To {
		if to == "" || strings.ContainsAny(to, " \t\r\n<>,") {
			return exitWith(exNoUser, "invalid address %q", to)
		}
	}
	file, err := maildrop.Encode(p.letter, text)
	if err != nil {
		return exitWith(exDataErr, "%w", err)
	}
	return leave(a, file)
}

// read reads the message, up to a line with a dot alone if dots end it.
func (p *posting) read(in io.Reader) ([]byte, error) {
	var text bytes.Buffer
	r := bufio.NewReader(io.LimitReader(in, maildrop.MaxMessageBytes+1))
	for {
		line, err := r.ReadBytes('\n')
		if !p.dots && len(line) > 0 && strings.TrimRight(string(line[:min(len(line), 3)]), "\r\n") == "." {
			break
		}
		text.Write(line)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, exitWith(exTempFail, "read the message: %w", err)
		}
	}
	if text.Len() > maildrop.MaxMessageBytes {
		return nil, exitWith(exDataErr, "the message is larger than %d MiB", maildrop.MaxMessageBytes>>20)
	}
	return asMessage(text.Bytes()), nil
}

// leave writes the file so that it is there whole or not at all, and stays there whatever happens.
// Its name cannot be guessed: everybody may write into the folder, and nobody see what is in it.
func leave(a *cli.App, file []byte) error {
	dir := cmp.Or(a.Getenv("BSMTPD_RELAY_PICKUP_DIR"), maildrop.DefaultDir)
	chance := a.Host.Rand("drop")
	name := fmt.Sprintf("%016x%016x", chance.Uint64(), chance.Uint64())
	unfinished := filepath.Join(dir, "."+name)
	f, err := a.Host.FS.Create(unfinished, vfs.WriteCategoryUnspecified)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return exitWith(exCantCreate, "local mail submission is not enabled: directory %s does not exist; set relay.pickup.dir", dir)
	case errors.Is(err, fs.ErrPermission):
		return exitWith(exCantCreate, "cannot write to the pickup directory: %w; its mode must be 1733", err)
	case err != nil:
		return exitWith(exTempFail, "%w", err)
	}
	defer f.Close()
	_, err = f.Write(file)
	if err == nil {
		err = a.Host.FS.Chmod(unfinished, 0o644) // for the server, whatever the umask is
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = a.Host.FS.Rename(unfinished, filepath.Join(dir, name+maildrop.Suffix))
	}
	if err != nil {
		a.Host.FS.Remove(unfinished)
		return exitWith(exTempFail, "cannot write the message: %w", err)
	}
	// The folder cannot be opened for reading, and so not be synced. A file that is synced takes its
	// name along on the file systems in use.
	f.Sync()
	return nil
}
