package msgauth

import (
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/emersion/go-msgauth/dkim"
)

// typicalHeader is a realistic message header.
const typicalHeader = "Received: from mail.shop.example (mail.shop.example [192.0.2.1])\r\n\tby mx.example.net with ESMTPS id 0123456789\r\n" +
	"\tfor <info@jansen.example>; Fri, 18 Dec 2026 12:00:00 +0000\r\nReceived: by mail.shop.example (Postfix, from userid 1000)\r\n" +
	"\tid 4ABCDEF; Fri, 18 Dec 2026 12:00:00 +0000\r\nDate: Fri, 18 Dec 2026 12:00:00 +0000\r\nFrom: \"The shop\" <anna@shop.example>\r\n" +
	"To: info@jansen.example\r\nSubject: Your order of today\r\nMessage-ID: <20261218120000.4ABCDEF@shop.example>\r\nMIME-Version: 1.0\r\n" +
	"Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\nX-Mailer: shop 1.0\r\nList-Unsubscribe: <https://shop.example/u/1>\r\n\r\n"

func typicalMessage(size int) string {
	return typicalHeader + strings.Repeat("Dear Mr Jansen, your order has been sent to you today, and will arrive.\r\n", size/73)
}

func BenchmarkUnsigned(b *testing.B) {
	benchmark(b, typicalMessage(4<<10))
}

func BenchmarkSigned(b *testing.B) {
	for _, size := range []int{4 << 10, 1 << 20} {
		for _, c := range []dkim.Canonicalization{"simple", "relaxed"} {
			b.Run(fmt.Sprintf("%s/%d", c, size), func(b *testing.B) {
				m := typicalMessage(size)
				signed := signWith(b, m, dkim.SignOptions{HeaderCanonicalization: c, BodyCanonicalization: c,
					HeaderKeys: []string{"From", "To", "Subject", "Date", "Message-ID", "MIME-Version", "Content-Type"}})
				b.SetBytes(int64(size))
				benchmark(b, signed)
			})
		}
	}
}

func benchmark(b *testing.B, m string) {
	v := New(shopZone(), Settings{AuthservID: "mx.example.net"})
	msg := Message{Open: func() io.Reader { return strings.NewReader(m) }, SPF: spfPass("shop.example")}
	b.ReportAllocs()
	for b.Loop() {
		if p := v.Verify(b.Context(), msg); p.DMARC.Result != Pass || len(p.DKIM) == 1 && p.DKIM[0].Result != Pass {
			b.Fatalf("%+v", p)
		}
	}
}

func BenchmarkSPF(b *testing.B) {
	v := New(shopZone(), Settings{})
	b.ReportAllocs()
	for b.Loop() {
		if s := v.CheckSPF(b.Context(), client, "mail.shop.example", "anna@shop.example"); s.Result != Pass {
			b.Fatalf("%+v", s)
		}
	}
}

// BenchmarkCrypto measures the minimum cost of a signature: hashing and RSA verification.
func BenchmarkCrypto(b *testing.B) {
	text := []byte(typicalMessage(4 << 10))
	k := publicKey{rsa: &rsaKey().PublicKey}
	sum := sha256.Sum256(text)
	signature, err := rsa.SignPKCS1v15(nil, rsaKey(), crypto.SHA256, sum[:])
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		sum := sha256.Sum256(text)
		if f := k.verify("rsa-sha256", sum[:], signature); f != nil {
			b.Fatal(f.reason)
		}
	}
}
