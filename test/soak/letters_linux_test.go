package soak

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"bsmtpd/test/harness"
)

// kind is what a message was meant to be, and so what may become of it.
type kind struct {
	name   string
	share  int  // how much of the mail is like this
	wanted bool // by its recipient: it must come, as it was sent
	never  bool // it must never come, unmarked, to a customer with the filter
	write  func(r *rand.Rand) (header, body string)
}

// fromWorld are the kinds of mail that customers get.
var fromWorld = []*kind{
	{name: "letter", share: 50, wanted: true, write: letter},
	{name: "invoice", share: 12, wanted: true, write: invoice},
	{name: "newsletter", share: 8, wanted: true, write: newsletter},
	{name: "photographs", share: 2, wanted: true, write: photographs},
	{name: "typing error", share: 4, write: letter},
	{name: "spam", share: 14, write: spam},
	{name: "certain spam", share: 4, never: true, write: func(r *rand.Rand) (string, string) {
		header, body := spam(r)
		return header, harness.GTUBE + "\r\n" + body
	}},
	{name: "virus", share: 3, never: true, write: virus},
	{name: "forged", share: 3, write: forged},
}

// fromCustomers are the kinds that they send to the world.
var fromCustomers = []*kind{
	{name: "answer", share: 8, wanted: true, write: letter},
	{name: "offer", share: 2, wanted: true, write: invoice},
}

// outbreak is what a customer's server sends when somebody else has taken it over.
var outbreak = &kind{name: "spam of a customer", write: spam}

func choose(r *rand.Rand, kinds []*kind) *kind {
	all := 0
	for _, k := range kinds {
		all += k.share
	}
	at := r.IntN(all)
	for _, k := range kinds {
		if at -= k.share; at < 0 {
			return k
		}
	}
	return nil
}

// compose writes the message of an item that has its number.
func compose(r *rand.Rand, i *item) []byte {
	header, body := i.kind.write(r)
	author := i.from
	if _, domain, _ := strings.Cut(i.to, "@"); i.kind.name == "forged" {
		author = "directie@" + domain
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s%d\r\nFrom: %s\r\nTo: %s\r\nDate: %s\r\nMessage-ID: <%d.%x@%s>\r\n%s\r\n%s",
		mark, i.n, author, i.to, time.Now().Format(time.RFC1123Z), i.n, r.Uint32(), i.from[strings.Index(i.from, "@")+1:], header, body)
	i.sum = sha256.Sum256(text(b.Bytes()))
	return b.Bytes()
}

var (
	things = []string{"planks", "tiles", "chairs", "windows", "plants", "bicycles", "boilers", "cables", "doors", "lamps"}
	asks   = []string{"Could you tell me when the %d %s will be delivered?", "We need %d %s more before Friday.",
		"Thank you for the %d %s, all of them arrived well.", "Of the %d %s two are damaged; I have kept the boxes.",
		"Please send an offer for %d %s, with the price of transport."}
	greetings = []string{"Dear Mr. Jansen,", "Hello,", "Good morning,", "Hi Marloes,", "Dear colleague,"}
)

func letter(r *rand.Rand) (header, body string) {
	thing := things[r.IntN(len(things))]
	var b strings.Builder
	fmt.Fprintf(&b, "%s\r\n\r\n", greetings[r.IntN(len(greetings))])
	for range 1 + r.IntN(4) {
		fmt.Fprintf(&b, asks[r.IntN(len(asks))]+"\r\n", 2+r.IntN(60), thing)
	}
	fmt.Fprintf(&b, "\r\n.. and the drawing follows by post.\r\n\r\nKind regards,\r\nAnna\r\n")
	return "Subject: about the " + thing + "\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=us-ascii\r\n", b.String()
}

// attached puts a file behind some words.
func attached(words, kind, name string, file []byte) (header, body string) {
	coded := base64.StdEncoding.EncodeToString(file)
	var b strings.Builder
	fmt.Fprintf(&b, "--part\r\nContent-Type: text/plain\r\n\r\n%s\r\n--part\r\nContent-Type: %s; name=%q\r\nContent-Disposition: attachment; filename=%q\r\nContent-Transfer-Encoding: base64\r\n\r\n", words, kind, name, name)
	for ; len(coded) > 76; coded = coded[76:] {
		b.WriteString(coded[:76] + "\r\n")
	}
	b.WriteString(coded + "\r\n--part--\r\n")
	return "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=part\r\n", b.String()
}

// pdf is enough of one for whoever looks at how files begin.
func pdf(r *rand.Rand, size int) []byte {
	page := []byte("%PDF-1.4\n1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj\n2 0 obj<</Type/Pages/Kids[]/Count 0>>endobj\n% ")
	for len(page) < size {
		page = append(page, 'a'+byte(r.IntN(26)))
	}
	return append(page, "\ntrailer<</Root 1 0 R>>\n%%EOF\n"...)
}

func invoice(r *rand.Rand) (header, body string) {
	number := 2026_000 + r.IntN(1000)
	header, body = attached("Please find our invoice attached. We ask you to pay within thirty days.", "application/pdf",
		fmt.Sprintf("invoice-%d.pdf", number), pdf(r, 4_000+r.IntN(60_000)))
	return fmt.Sprintf("Subject: invoice %d\r\n", number) + header, body
}

func photographs(r *rand.Rand) (header, body string) {
	picture := make([]byte, 300_000+r.IntN(900_000))
	for i := range picture {
		picture[i] = byte(r.Uint32())
	}
	copy(picture, "\xff\xd8\xff\xe0\x00\x10JFIF\x00")
	header, body = attached("These are from Saturday.", "image/jpeg", "garden.jpg", picture)
	return "Subject: photographs\r\n" + header, body
}

func newsletter(r *rand.Rand) (header, body string) {
	return fmt.Sprintf("Subject: news of week %d\r\nList-Id: news <news.winkel.example>\r\nList-Unsubscribe: <mailto:stop@winkel.example>\r\nMIME-Version: 1.0\r\nContent-Type: text/html; charset=utf-8\r\n", 1+r.IntN(52)),
		fmt.Sprintf("<html><body><h1>Our %s this week</h1>\r\n<p>We have made a choice of the nicest ones for your garden and your house, and the shop is open on Thursday evening.</p>\r\n<p>You get this letter because you asked for it.</p></body></html>\r\n", things[r.IntN(len(things))])
}

func spam(r *rand.Rand) (header, body string) {
	return fmt.Sprintf("Subject: YOU HAVE WON %d,000,000 DOLLARS!!!\r\n", 1+r.IntN(9)),
		"CONGRATULATIONS lucky winner!!! Click here now http://198.51.100.9/claim to get your FREE money,\r\n" +
			"cheap viagra and a 100% guaranteed loan. Act now, this offer expires today! No risk, no obligation.\r\n"
}

func virus(r *rand.Rand) (header, body string) {
	header, body = attached("See the document.", "application/octet-stream", fmt.Sprintf("document%d.bin", r.IntN(100)), []byte(harness.EICAR))
	return "Subject: your document\r\n" + header, body
}

// forged names the recipient's own director as its author.
func forged(r *rand.Rand) (header, body string) {
	return "Subject: urgent payment\r\n", fmt.Sprintf("Are you at your desk? I need you to pay an invoice of %d euros today. I am in a meeting, do not call.\r\n", 9_000+r.IntN(9_000))
}
