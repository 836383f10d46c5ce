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

// message is a labeled training message.
type message struct {
	name, folder  string
	origin        string            // its mailing list, or else the sender's domain
	summary       mimeparse.Summary // after stripCorpusArtifacts
	trainFeatures []uint64          // features of summary
	features      []uint64          // features of the unmodified message
	nonEnglish    bool
}

func (m *message) isSpam() bool { return m.folder == "spam" }

// loadCorpus returns the built-in business messages and all messages in the archives.
func loadCorpus(archives []string) ([]*message, error) {
	msgs, err := parseBusinessHam(businessHam)
	for _, name := range archives {
		if err != nil {
			break
		}
		var batch []*message
		batch, err = readArchive(name)
		msgs = append(msgs, batch...)
	}
	return msgs, err
}

// readArchive returns all messages in a tar.gz archive, in order.
func readArchive(name string) ([]*message, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return nil, fmt.Errorf("%s is not a tar.gz archive: %w", name, err)
	}
	var msgs []*message
	for t := tar.NewReader(z); ; {
		h, err := t.Next()
		if err == io.EOF {
			return msgs, nil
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
		msgs = append(msgs, m)
	}
}

func newMessage(name, folder string, text []byte) (*message, error) {
	summary, err := mimeparse.Summarize(bytes.NewReader(text), mimeparse.Primary)
	if err != nil {
		return nil, err
	}
	m := &message{name: name, folder: folder, origin: messageOrigin(summary.Header)}
	m.features = featureIDs(&summary)
	stripCorpusArtifacts(&summary)
	m.trainFeatures, m.summary, m.nonEnglish = featureIDs(&summary), summary, isNonEnglish(&summary)
	return m, nil
}

// businessHam holds examples of ordinary business mail. Each starts with a line "= SUBJECT".
//
//go:embed business_mail.txt
var businessHam string

// parseBusinessHam builds a ham message from each example, each with a different sender domain.
func parseBusinessHam(text string) (msgs []*message, err error) {
	for i, entry := range strings.Split("\n"+text, "\n= ")[1:] {
		subject, body, _ := strings.Cut(entry, "\n")
		m, err := newMessage(subject, "ham", fmt.Appendf(nil, "From: Anna Smit <anna@company%d.example>\nTo: info@jansen.example\nSubject: %s\n"+
			"Date: Mon, 21 Dec 2026 12:00:00 +0100\nMessage-ID: <%d@company%d.example>\nMIME-Version: 1.0\nContent-Type: text/plain; charset=utf-8\n\n%s\n", i, subject, i, i, body))
		if err != nil {
			return nil, fmt.Errorf("message %q: %w", subject, err)
		}
		msgs = append(msgs, m)
	}
	return msgs, nil
}

// featureIDs returns the sorted, distinct feature IDs of a message. Traits sort first.
func featureIDs(summary *mimeparse.Summary) []uint64 {
	features := classifier.Features(summary)
	ids := make([]uint64, len(features))
	for i, f := range features {
		ids[i] = f.ID
	}
	slices.Sort(ids)
	return slices.Clip(slices.Compact(ids))
}

// messageOrigin returns a message's mailing list or sender domain. Messages of one origin share features that do
// not generalize to other mail.
func messageOrigin(h mimeparse.Header) string {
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

// Patterns for text that only reveals who collected the corpus and when. Headers need no cleaning, because the
// classifier takes no words from addresses, relays, dates or mailing list headers.
var (
	collectorPattern = regexp.MustCompile(`(?i)spamassassin|sightings|netnoteinc|jmason|taint\.org|sourceforge|freshrpms|exmh|` +
		`zzzz|yyyy|ilug|\bfork\b|\brazor\b|linux\.ie|deathtospam`)
	datePattern = regexp.MustCompile(`(?i)\b(jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|june?|july?|aug(ust)?|sept?(ember)?|oct(ober)?|` +
		`nov(ember)?|dec(ember)?|(mon|tues?|wed(nes)?|thu(rs)?|fri|satur|sun)(day)?|(199|200)[0-9])\b`)
	// feedPattern matches the lines that the collectors' software added to news feed items.
	feedPattern = regexp.MustCompile(`(?m)^(URL|Date|Supplied by):.*$`)
)

// stripCorpusArtifacts removes text and links that identify the corpus from a message.
func stripCorpusArtifacts(summary *mimeparse.Summary) {
	for i := range summary.Texts {
		t := &summary.Texts[i]
		for j := range t.Links {
			if url := t.Links[j].URL; collectorPattern.MatchString(url) || strings.Contains(url, "listinfo") {
				t.Links[j].URL = "http://example.com/"
			}
		}
		for _, re := range []*regexp.Regexp{feedPattern, collectorPattern, datePattern} {
			t.Text = re.ReplaceAllString(t.Text, " ")
		}
		t.Text = strings.TrimRight(t.Text, " ")
	}
}

var (
	wordPattern     = regexp.MustCompile(`[\pL']+`)
	stopWordPattern = regexp.MustCompile(`(?i)^(the|and|to|of|you|your|is|this|for|it|that|with|be|are|we|or|on|not|have|our|will|from|at|as|if|by|i|a)$`)
)

// isNonEnglish guesses from the share of English stop words whether a message is in another language.
func isNonEnglish(summary *mimeparse.Summary) bool {
	total, stopWords := 0, 0
	for i := range summary.Texts {
		for _, w := range wordPattern.FindAllString(summary.Texts[i].Text, 500) {
			total++
			if stopWordPattern.MatchString(w) {
				stopWords++
			}
		}
	}
	return total >= 20 && stopWords*10 < total
}
