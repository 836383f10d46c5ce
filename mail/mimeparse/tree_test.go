package mimeparse

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"mime/quotedprintable"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// writeRandomTree writes a random MIME tree and appends the content of each leaf to leaves.
func writeRandomTree(t *rapid.T, b *bytes.Buffer, depth int, leaves *[]string) {
	if depth < 4 && rapid.IntRange(0, 2).Draw(t, "kind") == 0 {
		// Each boundary is a prefix of the nested ones, which is the hardest case to parse.
		boundary := strings.Repeat("b", depth+1)
		fmt.Fprintf(b, "Content-Type: multipart/mixed; boundary=%q\r\n\r\npreamble", boundary)
		for range rapid.IntRange(1, 4).Draw(t, "parts") {
			fmt.Fprintf(b, "\r\n--%s\r\n", boundary)
			writeRandomTree(t, b, depth+1, leaves)
		}
		fmt.Fprintf(b, "\r\n--%s--\r\nepilogue", boundary)
		return
	}
	if depth < 4 && rapid.IntRange(0, 4).Draw(t, "kind") == 0 {
		b.WriteString("Content-Type: message/rfc822\r\n\r\nSubject: inside\r\n")
		writeRandomTree(t, b, depth+1, leaves)
		return
	}
	piece := rapid.SampledFrom([]string{"\r\n", "\n", "--", "-", "=", "=3D", " ", "x", "\x00\xff", strings.Repeat("long ", 2000)})
	content := strings.Join(rapid.SliceOfN(piece, 0, 20).Draw(t, "content"), "")
	b.WriteString("Content-Type: application/octet-stream\r\n")
	switch rapid.IntRange(0, 2).Draw(t, "encoding") {
	case 0:
		content = strings.ReplaceAll(content, "\n--", "\n") // avoid an accidental delimiter
		content = strings.ReplaceAll("."+content, "\n--", "\n")
		b.WriteString("\r\n" + content)
	case 1:
		b.WriteString("Content-Transfer-Encoding: base64\r\n\r\n")
		for text := base64.StdEncoding.EncodeToString([]byte(content)); text != ""; {
			n := min(76, len(text))
			b.WriteString(text[:n] + "\r\n")
			text = text[n:]
		}
	case 2:
		b.WriteString("Content-Transfer-Encoding: quoted-printable\r\n\r\n")
		w := quotedprintable.NewWriter(b)
		w.Binary = true
		_, _ = w.Write([]byte(content))
		_ = w.Close()
	}
	*leaves = append(*leaves, content)
}

// TestEveryByteOfALeafIsHandedOut builds messages of many shapes and reads them back.
func TestEveryByteOfALeafIsHandedOut(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var b bytes.Buffer
		var want []string
		writeRandomTree(t, &b, 0, &want)
		m := Open(&b, Primary)
		var got []string
		for p := m.Next(); p != nil; p = m.Next() {
			content, err := io.ReadAll(p)
			if err != nil {
				t.Fatal(err)
			}
			if p.Kind == Leaf {
				got = append(got, string(content))
			}
		}
		if len(got) != len(want) {
			t.Fatalf("%d leaves of %d; odd: %s", len(got), len(want), m.Anomalies())
		}
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("leaf %d\n got %q\nwant %q", i, got[i], want[i])
			}
		}
		// To the outer parser, the delimiters of a nested message appear to be its own with trailing text.
		if m.Anomalies()&^LooseBoundary != 0 {
			t.Errorf("odd: %s", m.Anomalies())
		}
	})
}

func TestAnAuthorIsFoundBehindMegabytesOfHeader(t *testing.T) {
	for _, filler := range []string{"X-Nothing: " + textLine, "X-Nothing: x\r\n " + strings.Repeat(" "+textLine, 20_000), "X:\r\n"} {
		v, _ := Summarize(strings.NewReader(strings.Repeat(filler, 2<<20/len(filler)+1)+"From: boss@bank.example\r\n\r\nhi"), Primary)
		if got := v.Header.Addresses("From"); len(got) != 1 || !v.Anomalies.Unreadable() {
			t.Errorf("behind %.20q: %q, odd: %s", filler, got, v.Anomalies)
		}
	}
}
