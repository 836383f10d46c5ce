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

// Fetched is a backup that has come.
type Fetched struct {
	Bytes     int64
	SHA256    string // hexadecimal
	Encrypted bool
	About     string // of an encrypted one: what is in it, in JSON
}

// Backup writes a copy of all to w. told is given the bytes so far and in all, -1 where
// nobody knows; it may be nil. Without an error the copy is whole.
func (c *Client) Backup(ctx context.Context, w io.Writer, told func(done, total int64)) (got Fetched, err error) {
	resp, err := c.send(ctx, http.MethodGet, "/cluster/backup", nil, nil)
	if err != nil {
		return got, err
	}
	defer resp.Body.Close()
	total, of := int64(-1), ""
	if got.Encrypted = resp.Header.Get(wire.BackupEncrypted) != ""; !got.Encrypted {
		if total, err = strconv.ParseInt(resp.Header.Get(wire.BackupBytes), 10, 64); err != nil || total < 0 {
			return got, mail.Fail(mail.Other, fmt.Sprintf("%s did not report the backup size; it may be running a different version", c.what))
		}
		of = fmt.Sprintf(" of %d", total)
	}
	sum := sha256.New()
	out := &counted{w: w, told: told, total: total}
	got.Bytes, err = io.Copy(io.MultiWriter(out, sum), resp.Body)
	got.SHA256, got.About = resp.Trailer.Get(wire.BackupSHA256), resp.Trailer.Get(wire.BackupAbout)
	switch {
	case out.err != nil:
		return got, fmt.Errorf("write the backup: %w", out.err)
	case err != nil:
		return got, &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("the backup from %s was interrupted after %d%s bytes: %w", c.what, got.Bytes, of, err)}
	case total >= 0 && got.Bytes != total || got.SHA256 == "":
		return got, mail.Fail(mail.Unavailable, fmt.Sprintf("the backup from %s was interrupted after %d%s bytes", c.what, got.Bytes, of))
	case got.SHA256 != hex.EncodeToString(sum.Sum(nil)):
		return got, mail.Fail(mail.Broken, fmt.Sprintf("the backup from %s was corrupted in transit (checksum mismatch); run the backup again", c.what))
	}
	return got, nil
}

// counted tells how far a copy is, and whether it was the writing that failed.
type counted struct {
	w           io.Writer
	told        func(done, total int64)
	done, total int64
	err         error
}

func (p *counted) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	p.done, p.err = p.done+int64(n), err
	if p.told != nil {
		p.told(p.done, p.total)
	}
	return n, err
}
