package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	_ "embed"
	"fmt"
	"io"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/classifier"
	"bsmtpd/mail/mimeparse"
)

// message is one that people have judged.
type message struct {
	name, folder string
	origin       string            // a mailing list, or the domain of the sender
	view         mimeparse.Summary // without what only tells whose collection it is
	learned      []uint64          // the features of view
	features     []uint64          // those of the message as it is
	foreign      bool              // not in English
}

func (m *message) unwanted() bool { return m.folder == "spam" }

// gather reads our own letters, and all messages of some archives.
func gather(archives []string) ([]*message, error) {
	all, err := readLetters(letters)
	for _, name := range archives {
		if err != nil {
			break
		}
		var more []*message
		more, err = read(name)
		all = append(all, more...)
	}
	return all, err
}

// read reads all messages of an archive, in its order.
func read(name string) ([]*message, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return nil, fmt.Errorf("%s is not a tar.gz archive: %w", name, err)
	}
	var all []*message
	for t := tar.NewReader(z); ; {
		h, err := t.Next()
		if err == io.EOF {
			return all, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}
		text, err := io.ReadAll(t)
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", name, h.Name, err)
		}
		m, err := newMessage(path.Base(h.Name), path.Base(path.Dir(h.Name)), text)
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", name, h.Name, err)
		}
		all = append(all, m)
	}
}

func newMessage(name, folder string, text []byte) (*message, error) {
	v, err := mimeparse.Summarize(bytes.NewReader(text), mimeparse.Primary)
	if err != nil {
		return nil, err
	}
	m := &message{name: name, folder: folder, origin: originOf(v.Header)}
	m.features = featuresOf(&v)
	clean(&v)
	m.learned, m.view, m.foreign = featuresOf(&v), v, isForeign(&v)
	return m, nil
}

// letters are ordinary ones, as companies and their customers write them, each behind a line "= SUBJECT".
//
//go:embed letters.txt
var letters string

// readLetters makes messages of them, each of another company.
func readLetters(text string) (all []*message, err error) {
	for i, l := range strings.Split("\n"+text, "\n= ")[1:] {
		subject, body, _ := strings.Cut(l, "\n")
		m, err := newMessage(subject, "ham", fmt.Appendf(nil, "From: Anna Smit <anna@company%d.example>\nTo: info@jansen.example\nSubject: %s\n"+
			"Date: Mon, 21 Dec 2026 12:00:00 +0100\nMessage-ID: <%d@company%d.example>\nMIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\n\n%s\n", i, subject, i, i, body))
		if err != nil {
			return nil, fmt.Errorf("message %q: %w", subject, err)
		}
		all = append(all, m)
	}
	return all, nil
}

// featuresOf returns the different features of a message in order, shapes first.
func featuresOf(v *mimeparse.Summary) []uint64 {
	all := classifier.Features(v)
	ids := make([]uint64, len(all))
	for i, f := range all {
		ids[i] = f.ID
	}
	slices.Sort(ids)
	return slices.Clip(slices.Compact(ids))
}

// originOf is what several messages have in common that says nothing about others.
func originOf(h mimeparse.Header) string {
	for _, name := range []string{"List-Id", "X-Beenthere", "Mailing-List"} {
		if list := h.Get(name); list != "" {
			return list
		}
	}
	if from := h.Addresses("From"); len(from) > 0 {
		return from[0].Domain()
	}
	return ""
}

// What only tells whose collection it is, and when it was gathered. The header needs no cleaning:
// words looks at no address, relay, date or field of a mailing list there.
var (
	collectors = regexp.MustCompile(`(?i)spamassassin|sightings|netnoteinc|jmason|taint\.org|sourceforge|freshrpms|exmh|` +
		`zzzz|yyyy|ilug|\bfork\b|\brazor\b|linux\.ie|deathtospam`)
	dates = regexp.MustCompile(`(?i)\b(jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|june?|july?|aug(ust)?|sept?(ember)?|oct(ober)?|` +
		`nov(ember)?|dec(ember)?|(mon|tues?|wed(nes)?|thu(rs)?|fri|satur|sun)(day)?|(199|200)[0-9])\b`)
	// feeds are lines that a program of the collectors puts under news.
	feeds = regexp.MustCompile(`(?m)^(URL|Date|Supplied by):.*$`)
)

// clean takes that out of a message.
func clean(v *mimeparse.Summary) {
	for i := range v.Texts {
		t := &v.Texts[i]
		for j := range t.Links {
			if url := t.Links[j].URL; collectors.MatchString(url) || strings.Contains(url, "listinfo") {
				t.Links[j].URL = "http://example.com/"
			}
		}
		for _, own := range []*regexp.Regexp{feeds, collectors, dates} {
			t.Text = own.ReplaceAllString(t.Text, " ")
		}
		t.Text = strings.TrimRight(t.Text, " ")
	}
}

var (
	word    = regexp.MustCompile(`[\pL']+`)
	english = regexp.MustCompile(`(?i)^(the|and|to|of|you|your|is|this|for|it|that|with|be|are|we|or|on|not|have|our|will|from|at|as|if|by|i|a)$`)
)

// isForeign says whether a text is in another language than English.
func isForeign(v *mimeparse.Summary) bool {
	all, known := 0, 0
	for i := range v.Texts {
		for _, w := range word.FindAllString(v.Texts[i].Text, 500) {
			all++
			if english.MatchString(w) {
				known++
			}
		}
	}
	return all >= 20 && known*10 < all
}
