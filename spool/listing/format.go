package listing

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
	"strings"
)

// A stored summary is formatVersion followed by DEFLATE data (RFC 1951) with a preset dictionary. The data is a
// sequence of unsigned varints, and of strings that are each preceded by their length:
//
//	flags, omitted names, BODY, BODYSTRUCTURE, preview, and then an offset and a text for each run of header fields
//
// A node reads the body instead of a summary whose version it does not know.
const formatVersion = 1

// Size limits of a summary.
const (
	MaxBytes        = 4 << 10 // as stored
	maxDecodedBytes = 32 << 10
)

const flagPreview = 1

// dictionary holds the text that most summaries contain. Changing it requires a new formatVersion.
const dictionary = `Importance: Normal` + "\r\nX-Priority: 3\r\nPrecedence: bulk\r\nAuto-Submitted: auto-generated\r\nSender: \r\nDelivered-To: \r\nReturn-Path: <" +
	"\r\nList-Id: \r\nList-Post: <mailto:\r\nList-Unsubscribe-Post: List-Unsubscribe=One-Click\r\nList-Unsubscribe: <https://www.unsubscribe" +
	` Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec Mon, Tue, Wed, Thu, Fri, Sat, Sun, noreply@info@.prod.outlook.com>@mail.gmail.com>` +
	`("message" "rfc822" ("text" "calendar" ("image" "jpeg" ("image" "png" ("name" "image001.png") "related" ("inline" ("filename" ` +
	`("application" "octet-stream" ("application" "pdf" ("name" ".pdf") NIL NIL "base64" NIL ("attachment" ("filename" ".pdf")) NIL NIL) "mixed" ("boundary" "` +
	`("charset" "iso-8859-1") NIL NIL "8bit" ("charset" "us-ascii") NIL NIL "7bit" (("text" "plain" ("charset" "UTF-8") NIL NIL "quoted-printable" ` +
	` NIL NIL NIL NIL)("text" "html" ("charset" "utf-8") NIL NIL "quoted-printable"  NIL NIL NIL NIL) "alternative" ("boundary" "----=_Part_") NIL NIL NIL)` +
	"\r\nContent-Language: en-US\r\nContent-Transfer-Encoding: 7bit\r\nContent-Transfer-Encoding: quoted-printable\r\nContent-Type: text/html; charset=\"UTF-8\"" +
	"\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Type: multipart/mixed;\r\n\tboundary=\"\r\nReferences: <\r\nIn-Reply-To: <\r\nReply-To: \r\nCc: " +
	"=?UTF-8?B?=?utf-8?Q?\r\nSubject: Re: \r\nMIME-Version: 1.0\r\nFrom: \r\nTo: \r\nDate:  +0000\r\nMessage-ID: <\r\nContent-Type: multipart/alternative; boundary=\""

// record is the content of a stored summary. It describes a body, without any message's PrependHeaders.
type record struct {
	runs       []run // the last one includes the blank line, if the header has one
	omitted    nameSet
	structure  Structure
	preview    string
	hasPreview bool
}

// run is a sequence of adjacent header fields.
type run struct {
	offset int64 // in the body
	text   string
}

// encode returns the stored form of r, or nil if that would exceed a limit. It resets w.
func (r *record) encode(w *flate.Writer) []byte {
	data := []byte{0}
	if r.hasPreview {
		data[0] = flagPreview
	}
	for _, s := range []string{string(r.omitted), r.structure.Body, r.structure.Extended, r.preview} {
		data = appendString(data, s)
	}
	for _, run := range r.runs {
		data = appendString(binary.AppendUvarint(data, uint64(run.offset)), run.text)
	}
	if len(data) > maxDecodedBytes {
		return nil
	}
	out := bytes.NewBuffer([]byte{formatVersion})
	w.Reset(out)
	w.Write(data) // a bytes.Buffer cannot fail
	if w.Close(); out.Len() > MaxBytes {
		return nil
	}
	return out.Bytes()
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decode parses a stored summary. It returns nil if the summary is damaged or has another version.
func decode(stored []byte) *record {
	if len(stored) == 0 || stored[0] != formatVersion {
		return nil
	}
	data, err := io.ReadAll(io.LimitReader(flate.NewReaderDict(bytes.NewReader(stored[1:]), []byte(dictionary)), maxDecodedBytes+1))
	if err != nil || len(data) > maxDecodedBytes {
		return nil
	}
	d := decoder{data: data}
	r := &record{hasPreview: d.number()&flagPreview != 0, omitted: nameSet(d.string()), structure: Structure{d.string(), d.string()}, preview: d.string()}
	for len(d.data) > 0 {
		r.runs = append(r.runs, run{int64(d.number()), d.string()})
	}
	if d.failed {
		return nil
	}
	return r
}

// decoder reads the values of a summary. After a failure it returns zero values.
type decoder struct {
	data   []byte
	failed bool
}

func (d *decoder) number() int {
	n, size := binary.Uvarint(d.data)
	if size <= 0 || n > maxHeaderBytes {
		d.data, d.failed = nil, true
		return 0
	}
	d.data = d.data[size:]
	return int(n)
}

func (d *decoder) string() (s string) {
	n := d.number()
	if n > len(d.data) {
		d.data, d.failed = nil, true
		return ""
	}
	s, d.data = string(d.data[:n]), d.data[n:]
	return s
}

// header returns the stored fields and the blank line, without those in the first skip bytes of the body. ok is false
// if skip extends beyond the last field.
func (r *record) header(skip int64) (text string, ok bool) {
	var out strings.Builder
	for _, run := range r.runs {
		out.WriteString(run.text[min(max(skip-run.offset, 0), int64(len(run.text))):])
	}
	return out.String(), skip == 0 || out.Len() >= len("\r\n")
}
