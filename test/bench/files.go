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

// filesInMail finds out what it takes to look for programs and macros in the files of a message.
func filesInMail(ctx context.Context, b *bench) error {
	a, done, err := b.strangers()
	if err != nil {
		return err
	}
	defer done()
	chance := rand.New(rand.NewPCG(11, 1))
	photograph := func(name string) attached {
		return attached{name, "image/jpeg", "\xFF\xD8\xFF\xE0\x00\x10JFIF\x00" + noise(chance, 3_600_000)}
	}
	sheet := attached{"hours.xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", workbook(chance)}
	invoices := [2]attached{
		{"invoice.pdf", "application/pdf", invoicePDF(chance)},
		{"invoice.docx", "application/vnd.openxmlformats-officedocument.wordprocessingml.document", invoiceDocx(chance)},
	}
	var large, pictures []letter
	for _, invoice := range invoices {
		large = append(large, withFiles(invoice, sheet, photograph("IMG_0412.jpg"), photograph("IMG_0413.jpg")))
		pictures = append(pictures, withFiles(photograph("IMG_0412.jpg"), photograph("IMG_0413.jpg")))
	}
	kinds := []struct {
		letters []letter
		count   int // in a round
		unit    time.Duration
		figure  figure
	}{
		{large, size(b, 60, 4), time.Millisecond, figure{Name: "attachment inspection CPU time, 10 MB with an invoice, a small spreadsheet and two photographs", Unit: "ms", Target: target{AtMost: 30}}},
		{pictures, size(b, 60, 4), time.Millisecond, figure{Name: "attachment inspection CPU time, photographs only", Unit: "ms"}},
		{a.letters, size(b, 5000, 200), time.Microsecond, figure{Name: "attachment inspection CPU time, 4 KiB messages without attachments", Unit: "µs", Target: target{AtMost: 20}}},
	}
	a.sessions, a.setup.hold = 1, true // one at a time: what a stage takes by the clock is its own
	err = b.turnsOf(ctx, a.setup, b.ours, func(ctx context.Context, srv server, round int) error {
		s := srv.(*bsmtpd)
		profiled := b.profile(srv, round, b.length())
		defer profiled()
		for i := range kinds {
			k := &kinds[i]
			a.letters = k.letters
			if _, err := a.bring(ctx, srv.addr(), max(4, k.count/10)); err != nil { // what starts with the first file has started
				return err
			}
			before, err := s.onFiles(ctx)
			if err != nil {
				return err
			}
			if _, err := a.bring(ctx, srv.addr(), k.count); err != nil {
				return err
			}
			after, err := s.onFiles(ctx)
			if err != nil {
				return err
			}
			k.figure.add(srv.name(), float64(after-before)/float64(k.count)/float64(k.unit))
		}
		return nil
	})
	for _, k := range kinds {
		b.figures = append(b.figures, k.figure)
	}
	return err
}

// onFiles is the time that the server has spent on files: what the stage took by the clock, and the
// processor time of the processes in which files are opened. The stage waits for them now and then, so
// it is somewhat less in truth.
func (s *bsmtpd) onFiles(ctx context.Context) (time.Duration, error) {
	seen, err := s.counters(ctx)
	if err != nil {
		return 0, err
	}
	sum := time.Duration(seen[`filter_stage_seconds_total{stage="files"}`] * float64(time.Second))
	own, err := readStat(s.all.root)
	if err != nil {
		return 0, err
	}
	sum += own.ended
	for _, pid := range s.all.pids() {
		if st, err := readStat(pid); err == nil && pid != s.all.root {
			sum += st.cpu + st.ended
		}
	}
	return sum, nil
}

// attached is a file in a message.
type attached struct{ name, mime, content string }

// withFiles is a letter with attachments, as mail programs write it.
func withFiles(files ...attached) letter {
	var b strings.Builder
	b.WriteString("From: Anna Jansen <orders@shop7.example>\r\nTo: <" + recipient + ">\r\nSubject: Invoice 2026-118\r\nDate: Fri, 18 Dec 2026 10:00:00 +0100\r\n" +
		"Message-ID: <118@shop7.example>\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=\"=_part\"\r\n\r\n" +
		"--=_part\r\nContent-Type: text/plain; charset=utf-8\r\n\r\nHere are the invoice and the photographs that you asked for.\r\n")
	for _, f := range files {
		fmt.Fprintf(&b, "--=_part\r\nContent-Type: %s; name=%q\r\nContent-Disposition: attachment; filename=%[2]q\r\nContent-Transfer-Encoding: base64\r\n\r\n", f.mime, f.name)
		text := base64.StdEncoding.EncodeToString([]byte(f.content))
		for len(text) > 0 {
			n := min(76, len(text))
			b.WriteString(text[:n] + "\r\n")
			text = text[n:]
		}
	}
	b.WriteString("--=_part--\r\n")
	return letter{"orders@shop7.example", b.String()}
}

// noise is what compressed pictures look like.
func noise(chance *rand.Rand, length int) string {
	out := make([]byte, length)
	for i := range out {
		out[i] = byte(chance.Uint32())
	}
	return string(out)
}

// logo is the picture that makes invoices large.
func logo(chance *rand.Rand) string {
	return "\xFF\xD8\xFF\xE0\x00\x10JFIF\x00" + noise(chance, 180_000)
}

// zipped is a ZIP file of names and contents.
func zipped(files ...string) string {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := 0; i < len(files); i += 2 {
		w, err := z.Create(files[i])
		if err == nil {
			_, err = w.Write([]byte(files[i+1]))
		}
		if err != nil {
			panic(err) // memory takes all
		}
	}
	if err := z.Close(); err != nil {
		panic(err)
	}
	return b.String()
}

// officeTypes begins both kinds of document (ECMA-376 part 2).
func officeTypes(part, kind string) string {
	return `<?xml version="1.0"?><Types xmlns="http://schemas.openxmlformats.org/package/2006/content-types"><Default Extension="xml" ContentType="application/xml"/>` +
		`<Default Extension="jpeg" ContentType="image/jpeg"/><Override PartName="/` + part + `" ContentType="application/vnd.openxmlformats-officedocument.` + kind + `.main+xml"/></Types>`
}

func invoiceDocx(chance *rand.Rand) string {
	return zipped("[Content_Types].xml", officeTypes("word/document.xml", "wordprocessingml.document"),
		"word/document.xml", `<w:document xmlns:w="http://schemas.openxmlformats.org/wordprocessingml/2006/main"><w:body>`+
			prose(chance, 80_000, `<w:p><w:r><w:t xml:space="preserve">`, "</w:t></w:r></w:p>")+"</w:body></w:document>",
		"word/media/image1.jpeg", logo(chance))
}

func workbook(chance *rand.Rand) string {
	var rows strings.Builder
	for i := range 500 {
		fmt.Fprintf(&rows, `<row r="%d"><c r="A%[1]d"><v>%d</v></c><c r="B%[1]d"><v>%d</v></c></row>`, i+1, 46_000+i, chance.IntN(1000))
	}
	return zipped("[Content_Types].xml", officeTypes("xl/workbook.xml", "spreadsheetml.sheet"),
		"xl/workbook.xml", `<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheets><sheet name="Hours" sheetId="1"/></sheets></workbook>`,
		"xl/worksheets/sheet1.xml", `<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><sheetData>`+rows.String()+"</sheetData></worksheet>")
}

// invoicePDF has pages of compressed text and a picture.
func invoicePDF(chance *rand.Rand) string {
	var b strings.Builder
	b.WriteString("%PDF-1.4\n%\xE2\xE3\xCF\xD3\n")
	var at []int
	object := func(dict, stream string) {
		at = append(at, b.Len())
		fmt.Fprintf(&b, "%d 0 obj\n", len(at))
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
	w.Write([]byte("BT /F1 10 Tf " + prose(chance, 40_000, "(", ") Tj T*\n") + " ET"))
	w.Close()
	object("/Filter/FlateDecode", text.String())
	object("/Type/XObject/Subtype/Image/Width 1200/Height 800/ColorSpace/DeviceRGB/BitsPerComponent 8/Filter/DCTDecode", logo(chance))
	table := b.Len()
	fmt.Fprintf(&b, "xref\n0 %d\n0000000000 65535 f \n", len(at)+1)
	for _, offset := range at {
		fmt.Fprintf(&b, "%010d 00000 n \n", offset)
	}
	fmt.Fprintf(&b, "trailer\n<</Size %d/Root 1 0 R>>\nstartxref\n%d\n%%%%EOF\n", len(at)+1, table)
	return b.String()
}
