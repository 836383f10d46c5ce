package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// BackupDownload describes a downloaded backup.
type BackupDownload struct {
	Bytes     int64
	SHA256    string // hexadecimal
	Encrypted bool
	About     string // JSON description of the contents of an encrypted backup
}

// Backup downloads a backup of the whole cluster to w. If onProgress is not nil, it is called with the bytes
// received so far and the total, which is -1 if unknown. A nil error means that the backup is complete and its
// checksum matches.
func (c *Client) Backup(ctx context.Context, w io.Writer, onProgress func(done, total int64)) (result BackupDownload, err error) {
	resp, err := c.send(ctx, http.MethodGet, "/cluster/backup", nil, nil)
	if err != nil {
		return result, err
	}
	defer resp.Body.Close()
	total, ofTotal := int64(-1), ""
	if result.Encrypted = resp.Header.Get(wire.BackupEncrypted) != ""; !result.Encrypted {
		if total, err = strconv.ParseInt(resp.Header.Get(wire.BackupBytes), 10, 64); err != nil || total < 0 {
			return result, mail.Failf(mail.Other, "%s did not report the backup size; it may be running a different version", c.serverName)
		}
		ofTotal = fmt.Sprintf(" of %d", total)
	}
	sum := sha256.New()
	out := &progressWriter{w: w, onProgress: onProgress, total: total}
	result.Bytes, err = io.Copy(io.MultiWriter(out, sum), resp.Body)
	result.SHA256, result.About = resp.Trailer.Get(wire.BackupSHA256), resp.Trailer.Get(wire.BackupAbout)
	switch {
	case out.err != nil:
		return result, fmt.Errorf("write the backup: %w", out.err)
	case err != nil:
		return result, mail.Failf(mail.Unavailable, "the backup from %s was interrupted after %d%s bytes: %w; the server's log may name the cause", c.serverName, result.Bytes, ofTotal, err)
	case total >= 0 && result.Bytes != total || result.SHA256 == "":
		return result, mail.Failf(mail.Unavailable, "the backup from %s was interrupted after %d%s bytes", c.serverName, result.Bytes, ofTotal)
	case result.SHA256 != hex.EncodeToString(sum.Sum(nil)):
		return result, mail.Failf(mail.Broken, "the backup from %s was corrupted in transit (checksum mismatch); run the backup again", c.serverName)
	}
	return result, nil
}

// progressWriter reports the progress of a copy. It records write errors, so that they can be distinguished from
// read errors.
type progressWriter struct {
	w           io.Writer
	onProgress  func(done, total int64)
	done, total int64
	err         error
}

func (p *progressWriter) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	p.done, p.err = p.done+int64(n), err
	if p.onProgress != nil {
		p.onProgress(p.done, p.total)
	}
	return n, err
}
