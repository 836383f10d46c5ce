package classifier

import (
	"strings"
	"testing"

	"bsmtpd/mail/mimeparse"
)

// BenchmarkClassify measures the cost of classifying a message, excluding mimeparse.Summarize.
func BenchmarkClassify(b *testing.B) {
	prose := strings.Repeat("We could meet on Monday, if you have the drawings ready; otherwise Peter sends them to the workshop, "+
		"and I call you about the price of the second machine. ", 100)
	for _, c := range []struct {
		name  string
		bytes int
	}{{"4KiB", 4 << 10}, {"16KiB", 16 << 10}} {
		msg := summarize(b, "From: Anna <anna@example.net>\nTo: Karl <karl@example.com>\nSubject: The second machine\n\n"+prose[:min(c.bytes, len(prose))])
		b.Run(c.name, func(b *testing.B) { benchClassify(b, msg, nil) })
		b.Run(c.name+"/taught", func(b *testing.B) {
			m := memStore{}
			m.train(msg, 1, 1)
			benchClassify(b, msg, m)
		})
	}
	var msgs []*mimeparse.Summary
	for _, s := range loadSamples(b, "check.tar.gz") {
		msgs = append(msgs, summarize(b, s.text))
	}
	b.Run("judged", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			Classify(msgs[i%len(msgs)], nil)
		}
	})
}

func benchClassify(b *testing.B, msg *mimeparse.Summary, store TokenStore) {
	b.ReportAllocs()
	for b.Loop() {
		Classify(msg, store)
	}
}

// FuzzClassify checks that the classifier accepts any input and is deterministic.
func FuzzClassify(f *testing.F) {
	f.Add("From: a@b\nSubject: =?utf-8?q?=C3?= [x] Re: 100%\n\nhttp://1.2.3.4/%41 v1agra $5 £6 \xe2\x80\x99 \xc3\x84 日本 a@b !!!")
	f.Add("Content-Type: text/html\n\n<a href='http://a.example/x'>http://b.example</a><form action=x><img src=y>")
	f.Add("Reply-To: <@>\nMessage-ID: >\n\n>\n|\n____________________\n--------------------listinfo")
	f.Fuzz(func(t *testing.T, text string) {
		msg := summarize(t, text)
		m := memStore{}
		m.train(msg, 1, 0)
		if len(Tokens(msg)) > MaxTokens {
			t.Fatalf("a training sample has %d tokens", len(Tokens(msg)))
		}
		a, b := Classify(msg, m), Classify(msg, m)
		if a.Score != b.Score || a.Score != a.Score {
			t.Fatalf("judged %v, then %v", a, b)
		}
	})
}
