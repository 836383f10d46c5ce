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

// messageKind is a category of test mail, which determines the acceptable outcomes.
type messageKind struct {
	name        string
	weight      int  // relative frequency
	mustDeliver bool // wanted mail, which must arrive unchanged
	mustBlock   bool // must never be delivered to a customer with the filter
	generate    func(r *rand.Rand) (header, body string)
}

// inboundKinds lists the kinds of mail that customers receive.
var inboundKinds = []*messageKind{
	{name: "letter", weight: 50, mustDeliver: true, generate: plainMessage},
	{name: "invoice", weight: 12, mustDeliver: true, generate: invoiceMessage},
	{name: "newsletter", weight: 8, mustDeliver: true, generate: newsletterMessage},
	{name: "photographs", weight: 2, mustDeliver: true, generate: photoMessage},
	{name: "typing error", weight: 4, generate: plainMessage},
	{name: "spam", weight: 14, generate: spamMessage},
	{name: "certain spam", weight: 4, mustBlock: true, generate: func(r *rand.Rand) (string, string) {
		header, body := spamMessage(r)
		return header, harness.GTUBE + "\r\n" + body
	}},
	{name: "virus", weight: 3, mustBlock: true, generate: virusMessage},
	{name: "forged", weight: 3, generate: forgedMessage},
}

// outboundKinds lists the kinds of mail that customers send.
var outboundKinds = []*messageKind{
	{name: "answer", weight: 8, mustDeliver: true, generate: plainMessage},
	{name: "offer", weight: 2, mustDeliver: true, generate: invoiceMessage},
}

// outbreakKind is the spam that a customer's compromised server sends.
var outbreakKind = &messageKind{name: "spam of a customer", generate: spamMessage}

func pickKind(r *rand.Rand, kinds []*messageKind) *messageKind {
	total := 0
	for _, k := range kinds {
		total += k.weight
	}
	pick := r.IntN(total)
	for _, k := range kinds {
		if pick -= k.weight; pick < 0 {
			return k
		}
	}
	return nil
}

// compose generates the message for e, which must already have its number, and stores the body's checksum in e.
func compose(r *rand.Rand, e *entry) []byte {
	header, body := e.kind.generate(r)
	author := e.from
	if _, domain, _ := strings.Cut(e.to, "@"); e.kind.name == "forged" {
		author = "directie@" + domain
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s%d\r\nFrom: %s\r\nTo: %s\r\nDate: %s\r\nMessage-ID: <%d.%x@%s>\r\n%s\r\n%s",
		numberHeader, e.n, author, e.to, time.Now().Format(time.RFC1123Z), e.n, r.Uint32(), e.from[strings.Index(e.from, "@")+1:], header, body)
	e.sum = sha256.Sum256(bodyOf(b.Bytes()))
	return b.Bytes()
}

var (
	products  = []string{"planks", "tiles", "chairs", "windows", "plants", "bicycles", "boilers", "cables", "doors", "lamps"}
	sentences = []string{"Could you tell me when the %d %s will be delivered?", "We need %d %s more before Friday.",
		"Thank you for the %d %s, all of them arrived well.", "Of the %d %s two are damaged; I have kept the boxes.",
		"Please send an offer for %d %s, with the price of transport."}
	greetings = []string{"Dear Mr. Jansen,", "Hello,", "Good morning,", "Hi Marloes,", "Dear colleague,"}
)

func plainMessage(r *rand.Rand) (header, body string) {
	product := products[r.IntN(len(products))]
	var b strings.Builder
	fmt.Fprintf(&b, "%s\r\n\r\n", greetings[r.IntN(len(greetings))])
	for range 1 + r.IntN(4) {
		fmt.Fprintf(&b, sentences[r.IntN(len(sentences))]+"\r\n", 2+r.IntN(60), product)
	}
	fmt.Fprintf(&b, "\r\n.. and the drawing follows by post.\r\n\r\nKind regards,\r\nAnna\r\n")
	return "Subject: about the " + product + "\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=us-ascii\r\n", b.String()
}

// withAttachment returns a multipart message with the text intro and an attached file.
func withAttachment(intro, contentType, name string, file []byte) (header, body string) {
	encoded := base64.StdEncoding.EncodeToString(file)
	var b strings.Builder
	fmt.Fprintf(&b, "--part\r\nContent-Type: text/plain\r\n\r\n%s\r\n--part\r\nContent-Type: %s; name=%q\r\nContent-Disposition: attachment; filename=%q\r\nContent-Transfer-Encoding: base64\r\n\r\n", intro, contentType, name, name)
	for ; len(encoded) > 76; encoded = encoded[76:] {
		b.WriteString(encoded[:76] + "\r\n")
	}
	b.WriteString(encoded + "\r\n--part--\r\n")
	return "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=part\r\n", b.String()
}

// fakePDF returns about size bytes that pass as a PDF file with a check of the file's header.
func fakePDF(r *rand.Rand, size int) []byte {
	page := []byte("%PDF-1.4\n1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj\n2 0 obj<</Type/Pages/Kids[]/Count 0>>endobj\n% ")
	for len(page) < size {
		page = append(page, 'a'+byte(r.IntN(26)))
	}
	return append(page, "\ntrailer<</Root 1 0 R>>\n%%EOF\n"...)
}

func invoiceMessage(r *rand.Rand) (header, body string) {
	number := 2026_000 + r.IntN(1000)
	header, body = withAttachment("Please find our invoice attached. We ask you to pay within thirty days.", "application/pdf",
		fmt.Sprintf("invoice-%d.pdf", number), fakePDF(r, 4_000+r.IntN(60_000)))
	return fmt.Sprintf("Subject: invoice %d\r\n", number) + header, body
}

func photoMessage(r *rand.Rand) (header, body string) {
	picture := make([]byte, 300_000+r.IntN(900_000))
	for i := range picture {
		picture[i] = byte(r.Uint32())
	}
	copy(picture, "\xff\xd8\xff\xe0\x00\x10JFIF\x00")
	header, body = withAttachment("These are from Saturday.", "image/jpeg", "garden.jpg", picture)
	return "Subject: photographs\r\n" + header, body
}

func newsletterMessage(r *rand.Rand) (header, body string) {
	return fmt.Sprintf("Subject: news of week %d\r\nList-Id: news <news.winkel.example>\r\nList-Unsubscribe: <mailto:stop@winkel.example>\r\nMIME-Version: 1.0\r\nContent-Type: text/html; charset=utf-8\r\n", 1+r.IntN(52)),
		fmt.Sprintf("<html><body><h1>Our %s this week</h1>\r\n<p>We have made a choice of the nicest ones for your garden and your house, and the shop is open on Thursday evening.</p>\r\n<p>You get this letter because you asked for it.</p></body></html>\r\n", products[r.IntN(len(products))])
}

func spamMessage(r *rand.Rand) (header, body string) {
	return fmt.Sprintf("Subject: YOU HAVE WON %d,000,000 DOLLARS!!!\r\n", 1+r.IntN(9)),
		"CONGRATULATIONS lucky winner!!! Click here now http://198.51.100.9/claim to get your FREE money,\r\n" +
			"cheap viagra and a 100% guaranteed loan. Act now, this offer expires today! No risk, no obligation.\r\n"
}

func virusMessage(r *rand.Rand) (header, body string) {
	header, body = withAttachment("See the document.", "application/octet-stream", fmt.Sprintf("document%d.bin", r.IntN(100)), []byte(harness.EICAR))
	return "Subject: your document\r\n" + header, body
}

// forgedMessage returns a CEO fraud message. compose gives it a From address in the recipient's own domain.
func forgedMessage(r *rand.Rand) (header, body string) {
	return "Subject: urgent payment\r\n", fmt.Sprintf("Are you at your desk? I need you to pay an invoice of %d euros today. I am in a meeting, do not call.\r\n", 9_000+r.IntN(9_000))
}
