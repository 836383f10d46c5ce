package imap_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"bsmtpd/test/external"
	"bsmtpd/test/mailboxtest"
)

func TestRealMailComesBackAsItsStructureSays(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(external.Path(t, "corpus/mime-enmime"), "*.raw"))
	if len(files) == 0 {
		t.Fatal("the corpus has no mime-enmime/*.raw")
	}
	s := newTestServer(t, mailboxtest.Options{})
	c, messages := s.login("INBOX"), []string{}
	for _, name := range files {
		if text, _ := os.ReadFile(name); len(text) > 0 {
			messages = append(messages, crlf(strings.NewReplacer("\r\n", "\n", "\x00", "\x80").Replace(string(text))))
			c.appendMessage("INBOX", messages[len(messages)-1])
		}
	}
	reader := imapclient.New(s.Dial(s.Service.IMAP(), false), nil)
	defer reader.Close()
	reader.Login("jansen", mailboxtest.Password).Wait()
	reader.Select("INBOX", nil).Wait()
	all, err := reader.Fetch(imap.SeqSet{{Start: 1}}, &imap.FetchOptions{Envelope: true, BodyStructure: &imap.FetchItemBodyStructure{Extended: true},
		BodySection: []*imap.FetchItemBodySection{{Specifier: imap.PartSpecifierHeader}, {Specifier: imap.PartSpecifierText}}}).Collect()
	if err != nil || len(all) != len(messages) {
		t.Fatalf("%d of %d messages: %v", len(all), len(messages), err)
	}
	for i, m := range all {
		if string(m.BodySection[0].Bytes)+string(m.BodySection[1].Bytes) != messages[i] {
			t.Errorf("message %d is another", i+1)
		}
		m.BodyStructure.Walk(func(path []int, b imap.BodyStructure) bool {
			if single, ok := b.(*imap.BodyStructureSinglePart); ok {
				section := strings.Trim(strings.ReplaceAll(fmt.Sprint(path), " ", "."), "[]")
				c.want(fmt.Sprintf("FETCH %d BODY[%s]", i+1, section), fmt.Sprintf("BODY[%s] {%d}", section, single.Size))
			}
			return true
		})
	}
}
