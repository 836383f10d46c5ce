package main

import (
	"archive/zip"
	"bytes"
	"compress/zlib"
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// inspectAttachments measures the time spent inspecting attachments for executables and macros.
func inspectAttachments(ctx context.Context, b *bench) error {
	a, cleanup, err := b.filteredScenario()
	if err != nil {
		return err
	}
	defer cleanup()
	rng := rand.New(rand.NewPCG(11, 1))
	photograph := func(name string) attachedFile {
		return attachedFile{name, "image/jpeg", "\xFF\xD8\xFF\xE0\x00\x10JFIF\x00" + randomData(rng, 3_600_000)}
	}
	sheet := attachedFile{"hours.xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", workbook(rng)}
	invoices := [2]attachedFile{
		{"invoice.pdf", "application/pdf", invoicePDF(rng)},
		{"invoice.docx", "application/vnd.openxmlformats-officedocument.wordprocessingml.document", invoiceDocx(rng)},
	}
	var large, pictures []testMessage
	for _, invoice := range invoices {
		large = append(large, messageWithAttachments(invoice, sheet, photograph("IMG_0412.jpg"), photograph("IMG_0413.jpg")))
		pictures = append(pictures, messageWithAttachments(photograph("IMG_0412.jpg"), photograph("IMG_0413.jpg")))
	}
	cases := []struct {
		messages []testMessage
		count    int // messages per round
		unit     time.Duration
		result   measurement
	}{
		{large, fullOrQuick(b, 60, 4), time.Millisecond, measurement{Name: "attachment inspection CPU time, 10 MB with an invoice, a small spreadsheet and two photographs", Unit: "ms", Target: target{AtMost: 30}}},
		{pictures, fullOrQuick(b, 60, 4), time.Millisecond, measurement{Name: "attachment inspection CPU time, photographs only", Unit: "ms"}},
		{a.messages, fullOrQuick(b, 5000, 200), time.Microsecond, measurement{Name: "attachment inspection CPU time, 4 KiB messages without attachments", Unit: "µs", Target: target{AtMost: 20}}},
	}
	a.sessions, a.setup.hold = 1, true // one session, so the stage's wall-clock time includes no other work
	err = b.runRoundsWith(ctx, a.setup, b.bsmtpdOnly, func(ctx context.Context, srv server, round int) error {
		s := srv.(*bsmtpd)
		waitProfile := b.profile(srv, round, b.roundDuration())
		defer waitProfile()
		for i := range cases {
			c := &cases[i]
			a.messages = c.messages
			if _, err := a.send(ctx, srv.addr(), max(4, c.count/10)); err != nil { // warm up whatever starts on the first attachment
				return err
			}
			before, err := s.inspectionTime(ctx)
			if err != nil {
				return err
			}
			if _, err := a.send(ctx, srv.addr(), c.count); err != nil {
				return err
			}
			after, err := s.inspectionTime(ctx)
			if err != nil {
				return err
			}
			c.result.add(srv.name(), float64(after-before)/float64(c.count)/float64(c.unit))
		}
		return nil
	})
	for _, c := range cases {
		b.measurements = append(b.measurements, c.result)
	}
	return err
}

// inspectionTime returns the time that the server has spent on attachments: the wall-clock time of the "files"
// filter stage plus the CPU time of the inspection processes. This is a slight overestimate, because the stage
// sometimes waits for those processes.
func (s *bsmtpd) inspectionTime(ctx context.Context) (time.Duration, error) {
	metrics, err := s.metrics(ctx)
	if err != nil {
		return 0, err
	}
	sum := time.Duration(metrics[`filter_stage_seconds_total{stage="files"}`] * float64(time.Second))
	root, err := readStat(s.procs.rootPID)
	if err != nil {
		return 0, err
	}
	sum += root.childCPU
	for _, pid := range s.procs.pids() {
		if st, err := readStat(pid); err == nil && pid != s.procs.rootPID {
			sum += st.cpu + st.childCPU
		}
	}
	return sum, nil
}

// attachedFile is an attachment of a test message.
type attachedFile struct{ name, mime, content string }

// messageWithAttachments returns a multipart message with the given attachments, encoded as mail clients do.
func messageWithAttachments(files ...attachedFile) testMessage {
	var b strings.Builder
	b.WriteString("From: Anna Jansen <orders@shop7.example>\r\nTo: <" + recipient + ">\r\nSubject: Invoice 2026-118\r\nDate: Fri, 18 Dec 2026 10:00:00 +0100\r\n" +
		"Message-ID: <118@shop7.example>\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=\"=_part\"\r\n\r\n" +
		"--=_part\r\nContent-Type: text/plain; charset=utf-8\r\n\r\nHere are the invoice and the photographs that you asked for.\r\n")
	for _, f := range files {
		fmt.Fprintf(&b, "--=_part\r\nContent-Type: %s; name=%q\r\nContent-Disposition: attachment; filename=%[2]q\r\nContent-Transfer-Encoding: base64\r\n\r\n", f.mime, f.name)
		encoded := base64.StdEncoding.EncodeToString([]byte(f.content))
		for len(encoded) > 0 {
			n := min(76, len(encoded))
			b.WriteString(encoded[:n] + "\r\n")
			encoded = encoded[n:]
		}
	}
	b.WriteString("--=_part--\r\n")
	return testMessage{"orders@shop7.example", b.String()}
}

// randomData returns random bytes, which resemble compressed image data.
func randomData(rng *rand.Rand, length int) string {
	out := make([]byte, length)
	for i := range out {
		out[i] = byte(rng.Uint32())
	}
	return string(out)
}

// logo returns a fake JPEG image, which accounts for most of an invoice's size.
func logo(rng *rand.Rand) string {
	return "\xFF\xD8\xFF\xE0\x00\x10JFIF\x00" + randomData(rng, 180_000)
}

// zipArchive returns a ZIP archive. The arguments are pairs of file name and content.
func zipArchive(files ...string) string {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := 0; i < len(files); i += 2 {
		w, err := z.Create(files[i])
		if err == nil {
			_, err = w.Write([]byte(files[i+1]))
		}
		if err != nil {
			panic(err) // writing to memory cannot fail
		}
	}
	if err := z.Close(); err != nil {
		panic(err)
	}
	return b.String()
}

// contentTypesXML returns [Content_Types].xml, the first entry of both .docx and .xlsx files (ECMA-376 part 2).
func contentTypesXML(part, kind string) string {
	return `<?xml version="1.0"?><Types xmlns="http://schemas.openxmlformats.org/package/2006/content-types"><Default Extension="xml" ContentType="application/xml"/>` +
		`<Default Extension="jpeg" ContentType="image/jpeg"/><Override PartName="/` + part + `" ContentType="application/vnd.openxmlformats-officedocument.` + kind + `.main+xml"/></Types>`
}

func invoiceDocx(rng *rand.Rand) string {
	return zipArchive("[Content_Types].xml", contentTypesXML("word/document.xml", "wordprocessingml.document"),
		"word/document.xml", `<w:document xmlns:w="http://schemas.openxmlformats.org/wordprocessingml/2006/main"><w:body>`+
			randomProse(rng, 80_000, `<w:p><w:r><w:t xml:space="preserve">`, "</w:t></w:r></w:p>")+"</w:body></w:document>",
		"word/media/image1.jpeg", logo(rng))
}

func workbook(rng *rand.Rand) string {
	var rows strings.Builder
	for i := range 500 {
		fmt.Fprintf(&rows, `<row r="%d"><c r="A%[1]d"><v>%d</v></c><c r="B%[1]d"><v>%d</v></c></row>`, i+1, 46_000+i, rng.IntN(1000))
	}
	return zipArchive("[Content_Types].xml", contentTypesXML("xl/workbook.xml", "spreadsheetml.sheet"),
		"xl/workbook.xml", `<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheets><sheet name="Hours" sheetId="1"/></sheets></workbook>`,
		"xl/worksheets/sheet1.xml", `<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheetData>`+rows.String()+"</sheetData></worksheet>")
}

// invoicePDF returns a PDF document with compressed text and an image.
func invoicePDF(rng *rand.Rand) string {
	var b strings.Builder
	b.WriteString("%PDF-1.4\n%\xE2\xE3\xCF\xD3\n")
	var offsets []int
	object := func(dict, stream string) {
		offsets = append(offsets, b.Len())
		fmt.Fprintf(&b, "%d 0 obj\n", len(offsets))
		if stream == "" {
			b.WriteString("<<" + dict + ">>\nendobj\n")
			return
		}
		fmt.Fprintf(&b, "<<%s/Length %d>>\nstream\n%s\nendstream\nendobj\n", dict, len(stream), stream)
	}
	object("/Type/Catalog/Pages 2 0 R", "")
	object("/Type/Pages/Count 1/Kids[3 0 R]", "")
	object("/Type/Page/Parent 2 0 R/MediaBox[0 0 595 842]/Contents 4 0 R/Resources<</XObject<</Logo 5 0 R>>>>", "")
	var text bytes.Buffer
	w := zlib.NewWriter(&text)
	w.Write([]byte("BT /F1 10 Tf " + randomProse(rng, 40_000, "(", ") Tj T*\n") + " ET"))
	w.Close()
	object("/Filter/FlateDecode", text.String())
	object("/Type/XObject/Subtype/Image/Width 1200/Height 800/ColorSpace/DeviceRGB/BitsPerComponent 8/Filter/DCTDecode", logo(rng))
	xrefOffset := b.Len()
	fmt.Fprintf(&b, "xref\n0 %d\n0000000000 65535 f \n", len(offsets)+1)
	for _, offset := range offsets {
		fmt.Fprintf(&b, "%010d 00000 n \n", offset)
	}
	fmt.Fprintf(&b, "trailer\n<</Size %d/Root 1 0 R>>\nstartxref\n%d\n%%%%EOF\n", len(offsets)+1, xrefOffset)
	return b.String()
}
