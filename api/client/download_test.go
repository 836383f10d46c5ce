package client_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const backupData = "backup\x00data"

var (
	backupSize = strconv.Itoa(len(backupData))
	backupSum  = fmt.Sprintf("%x", sha256.Sum256([]byte(backupData)))
)

// sendBackup responds with one header, the data, and the checksum in a trailer.
func sendBackup(header, value, data, sum string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(header, value)
		w.Header()["Trailer"] = []string{wire.BackupSHA256, wire.BackupAbout}
		io.WriteString(w, data)
		w.Header().Set(wire.BackupSHA256, sum)
		if header == wire.BackupEncrypted {
			w.Header().Set(wire.BackupAbout, `{"index":7}`)
		}
	}
}

func TestBackup(t *testing.T) {
	size := int64(len(backupData))
	for _, tc := range []struct {
		header, value string
		want          client.BackupDownload
		wantTotal     int64
	}{
		{wire.BackupBytes, backupSize, client.BackupDownload{Bytes: size, SHA256: backupSum}, size},
		{wire.BackupEncrypted, "true", client.BackupDownload{Bytes: size, SHA256: backupSum, Encrypted: true, About: `{"index":7}`}, -1},
	} {
		t.Run(tc.header, func(t *testing.T) {
			c, _ := serve(t, sendBackup(tc.header, tc.value, backupData, backupSum))
			var out strings.Builder
			var done, total int64
			got, err := c.Backup(t.Context(), &out, func(d, n int64) { done, total = d, n })
			if got != tc.want || out.String() != backupData || err != nil {
				t.Errorf("Backup = %+v, %v and wrote %q; want %+v and %q", got, err, &out, tc.want, backupData)
			}
			if done != size || total != tc.wantTotal {
				t.Errorf("last progress = %d of %d, want %d of %d", done, total, size, tc.wantTotal)
			}
		})
	}
}

func TestIncompleteOrCorruptBackup(t *testing.T) {
	for _, tc := range []struct {
		name    string
		handler http.HandlerFunc
		kind    mail.Kind
		text    string
	}{
		{"no size", respond(http.StatusOK, backupData), mail.Other, "version"},
		{"too short", sendBackup(wire.BackupBytes, backupSize, backupData[:4], backupSum), mail.Unavailable, "4 of 11 bytes"},
		{"no checksum", sendBackup(wire.BackupEncrypted, "true", backupData, ""), mail.Unavailable, "11 bytes"},
		{"wrong checksum", sendBackup(wire.BackupBytes, backupSize, strings.ToUpper(backupData), backupSum), mail.Broken, "backup"},
		{"connection lost", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(wire.BackupBytes, backupSize)
			abortAfter(backupData[:4])(w, r)
		}, mail.Unavailable, "unexpected EOF"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, _ := serve(t, tc.handler)
			wantError(t, errorOf(c.Backup(t.Context(), io.Discard, nil)), tc.kind, tc.text)
		})
	}
}

type failingWriter struct{ err error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.err }

func TestBackupWriteErrorIsNotAServerError(t *testing.T) {
	c, _ := serve(t, sendBackup(wire.BackupBytes, backupSize, backupData, backupSum))
	full := errors.New("disk full")
	if _, err := c.Backup(t.Context(), failingWriter{full}, nil); !errors.Is(err, full) || mail.KindOf(err) == mail.Unavailable {
		t.Errorf("error = %v (%s), want the write error and not Unavailable", err, mail.KindOf(err))
	}
}

func TestBodyIsCopiedUnchanged(t *testing.T) {
	const message = "Subject: \xfc\r\n\r\nbody\r\n"
	c, _ := serve(t, respond(http.StatusOK, message))
	var out strings.Builder
	if err := c.Body(t.Context(), &out, "1", false); out.String() != message || err != nil {
		t.Errorf("Body wrote %q, %v; want %q", &out, err, message)
	}
}

func TestTruncatedExportFails(t *testing.T) {
	c, _ := serve(t, abortAfter("login\nalice\n"))
	wantError(t, c.ExportAccounts(t.Context(), io.Discard, "csv"), mail.Unavailable, "unexpected EOF")
}

func TestAttachmentFileName(t *testing.T) {
	for disposition, want := range map[string]string{
		`attachment; filename="a b.pdf"`:             "a b.pdf",
		`attachment; filename*=utf-8''B%C3%BCro.pdf`: "Büro.pdf",
		"": "",
	} {
		c, _ := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Disposition", disposition)
			io.WriteString(w, "content")
		})
		file, err := c.Attachment(t.Context(), client.MailRef{Login: "alice", Folder: 1, UID: 2}, 3)
		check(t, err)
		content, err := io.ReadAll(file)
		file.Close()
		if file.Name != want || string(content) != "content" || err != nil {
			t.Errorf("%q: name %q, content %q, error %v; want name %q", disposition, file.Name, content, err, want)
		}
	}
}
