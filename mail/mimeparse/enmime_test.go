package mimeparse

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"testing"

	"bsmtpd/test/external"
)

// readCorpusFile reads a file of the corpus, or skips the test if there is none.
func readCorpusFile(t testing.TB, name string) []byte {
	data, err := os.ReadFile(external.Path(t, "corpus/"+name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// knownDifferences lists the messages that this parser deliberately interprets differently from enmime, with the
// reasons.
var knownDifferences = map[string]string{
	"ham/cjk/big5-base64.1":                  "base64 is cut off; what is there counts",
	"ham/cjk/iso-2022-jp.2":                  "the charset lies",
	"ham/mime4":                              "text behind base64 does not take the picture away",
	"ham/mime8":                              "we look into the message inside",
	"ham/unicode1":                           "no quote in the name",
	"mime-enmime/chardet-detection.raw":      "the charset is right as stated",
	"mime-enmime/extra-base64-character.raw": "a stray character does not take the text away",
	"mime-enmime/mime-bad-content-transfer-encoding.raw": "text that claims to be base64: whatever it gives",
	"mime-enmime/mime-bad-content-type.raw":              "a semicolon is missing, the type is there",
	"mime-enmime/mime-blank-media-name.raw":              "a semicolon is missing, the type is there",
	"mime-enmime/multi-malformed.raw":                    "a part without header is text",
	"mime-enmime/qp-utf8-header-no-break.raw":            "no empty line before the first part",
	"mime-enmime/simple_dsn.raw":                         "we look into the message inside",
	"mime-rspamd/alternative-nested-rfc822.eml":          "we look into the message inside",
	"mime-rspamd/badboundary.eml":                        "the last boundary is no content",
	"spam/009":                                           "bytes that are no UTF-8 are Latin-1",
	"spam/badctype1":                                     "refused there",
	"spam/bsmtp":                                         "refused there",
}

// TestCorpusMatchesEnmime compares the parts of every corpus message with the output of
// github.com/jhillyerd/enmime/v2 v2.5.0. That output is stored in testdata/enmime.txt, because the module has
// eleven dependencies. The file has one line per part with its depth, type, name and content checksum. Text is
// compared in UTF-8, ignoring differences in white space.
func TestCorpusMatchesEnmime(t *testing.T) {
	text, err := os.ReadFile("testdata/enmime.txt")
	if err != nil {
		t.Fatal(err)
	}
	var name, want string
	compare := func() {
		if name == "" {
			return
		}
		got := describeLikeEnmime(readCorpusFile(t, name))
		if reason := knownDifferences[name]; (got != want) != (reason != "") {
			t.Errorf("%s (accepted: %q)\n%s theirs:\n%s", name, reason, got, want)
		}
	}
	for line := range strings.Lines(string(text)) {
		if line[0] != '\t' {
			compare()
			name, want = strings.TrimSpace(line), ""
			continue
		}
		want += line
	}
	compare()
}

// describeLikeEnmime describes the parts of a message in the format of testdata/enmime.txt. Like enmime, it ignores
// the contents of attached messages, preambles and epilogues.
func describeLikeEnmime(message []byte) string {
	var b strings.Builder
	m := Open(bytes.NewReader(message), Primary)
	nestedDepth := MaxDepth + 1
	for p := m.Next(); p != nil; p = m.Next() {
		content, _ := io.ReadAll(p)
		if p.Depth > nestedDepth || p.Kind == Outside || p.file != nil && p.file.parent.Kind == Outside {
			continue
		}
		nestedDepth = MaxDepth + 1
		if p.Kind == NestedMessage {
			nestedDepth = p.Depth
		}
		if strings.HasPrefix(p.Type, "text/") {
			text, _ := toUTF8(content, p.Charset)
			content = []byte(strings.Join(strings.Fields(text), " "))
		}
		name := ""
		if names := p.Names(); len(names) > 0 {
			name = names[0]
		}
		fmt.Fprintf(&b, "\t%d %s %q %08x\n", p.Depth, p.Type, name, crc32.ChecksumIEEE(content))
	}
	return b.String()
}
