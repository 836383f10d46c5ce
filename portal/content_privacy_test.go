package portal_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/smtp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// plantedWord matches the words of plantedMessage, and the classifier's choice of words.
var plantedWord = regexp.MustCompile(`(?i)planted-[a-z]+|words: ('|&#39;)`)

// plantedMessage returns a message with a marked word in each of its parts.
func plantedMessage(from, fileName string) []byte {
	return []byte("From: planted-name <" + from + ">\r\nTo: planted-to@world.example\r\nSubject: planted-subject\r\n" +
		"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nplanted-text cheap viagra http://planted-link.example/\r\n" +
		"--b\r\nContent-Disposition: attachment; filename=" + fileName + "\r\n\r\nplanted-data\r\n--b--\r\n")
}

// sendPlantedMail has mail for and from the user anna quarantined and rejected for each reason that quotes content.
func (fx *forwardingFirm) sendPlantedMail() {
	ctx := fx.t.Context()
	fx.must(fx.admin.SetAccount(ctx, "firm", wire.AccountPatch{Filtered: new(true)}))
	fx.must(fx.admin.SetAccountFilter(ctx, "firm", map[string]string{"spam": "quarantine", "spam-score": "1", "dos-programs": "strict"}))
	fx.must(fx.admin.PutEntry(ctx, wire.ListPut{Whom: "blocked@world.example", List: "block", Account: "firm"}))
	mx := fx.node.ListenAddrs()["smtpd.listen"][0]
	for _, m := range []struct{ from, file, reply string }{
		{"planted-from@planted-domain.example", "planted-file.txt", ""},
		{"planted-from@world.example", "planted-file.exe", ""},
		{"planted-from@world.example", "planted-file.bat", "file type: planted-file.bat is"},
		{"blocked@world.example", "planted-file.txt", "not accepted from blocked@world.example"},
	} {
		err := smtp.SendMail(mx, nil, "bounces@world.example", []string{"anna@firm.example"}, plantedMessage(m.from, m.file))
		if (err == nil) != (m.reply == "") || !strings.Contains(fmt.Sprint(err), m.reply) {
			fx.t.Fatalf("%s: got %v, want %q", m.file, err, m.reply)
		}
	}
	draft := wire.Draft{From: "anna@firm.example", To: "friend@world.example", Subject: "planted-subject", Text: "planted-text " + harness.GTUBE}
	if _, err := fx.admin.SendMail(ctx, "anna_firm.example", draft); err == nil {
		fx.t.Fatal("outbound spam was sent")
	}
}

// get returns the API's response to a token. account is the customer for whom a partner asks.
func (fx *forwardingFirm) get(token, account, path string) string {
	r, err := http.NewRequestWithContext(fx.t.Context(), http.MethodGet, "http://"+fx.addr+wire.Prefix+path, nil)
	fx.must(nil, err)
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set(wire.ForHeader, account)
	resp, err := http.DefaultClient.Do(r)
	fx.must(nil, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	fx.must(nil, err)
	return string(text)
}

// fetchAPI returns the response of every GET endpoint, for each of the firm's logins and the given messages.
func (fx *forwardingFirm) fetchAPI(token, account string, messages []wire.HistoryRow) map[string]string {
	var document struct{ Paths map[string]struct{ Get any } }
	fx.must(nil, json.Unmarshal([]byte(fx.get(token, account, "/openapi.json")), &document))
	paths := []string{"/quarantine?words=true", "/find?q=bounces@world.example", "/relay/explain?of=anna_firm.example"}
	for path, methods := range document.Paths {
		if methods.Get != nil {
			paths = append(paths, strings.TrimPrefix(path, wire.Prefix))
		}
	}
	out := map[string]string{}
	for _, pattern := range paths {
		for _, login := range []string{"firm", "anna_firm.example"} {
			for _, m := range messages {
				path := strings.NewReplacer("{login}", login, "{id}", m.ID, "{domain}", "firm.example", "{kind}", "quarantine", "{name}", login).Replace(pattern)
				if _, done := out[path]; !done {
					out[path] = fx.get(token, account, path)
				}
			}
		}
	}
	return out
}

// fetchPages returns the pages about mail that a user reaches from the given pages.
func (fx *forwardingFirm) fetchPages(name string, paths ...string) map[string]string {
	link := regexp.MustCompile(`href="(/[^"?#]*(?:histor|quarantine|messages|sending)[^"?#]*(?:\?format=csv)?)"`)
	b, out := fx.newBrowser().logIn(name, fx.passwords[name]), map[string]string{}
	for i := 0; i < len(paths); i++ {
		if _, done := out[paths[i]]; done {
			continue
		}
		out[paths[i]] = b.get(paths[i]).body
		for _, m := range link.FindAllStringSubmatch(b.body, -1) {
			paths = append(paths, html.UnescapeString(m[1]))
		}
	}
	return out
}

func TestContentIsShownOnlyToThoseWhoMayReadTheMessage(t *testing.T) {
	tier.LongUnderRace(t)
	const readToken = "the-secret-of-the-monitoring-token"
	tokenFile := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokenFile, fmt.Appendf(nil, "monitoring read %x\n", sha256.Sum256([]byte(readToken))), 0o600); err != nil {
		t.Fatal(err)
	}
	fx := startForwardingFirm(t, "api.token_file", tokenFile, "history.subjects", "true")
	for _, role := range []string{"helpdesk", "support", "operator"} {
		fx.passwords[role] = fx.addUser(role, role)
	}
	fx.sendPlantedMail()
	var messages []wire.HistoryRow
	harness.Retry(t, "the history has every attempt", func() (err error) {
		messages, err = web.All(fx.admin.History(t.Context(), wire.HistoryFilter{}, client.Page{}))
		if len(messages) != 5 {
			return fmt.Errorf("%d entries: %v", len(messages), err)
		}
		return nil
	})

	for _, name := range []string{"operator", "anna@firm.example"} {
		history := fx.get(fx.token(name), "", "/history")
		for _, quote := range []string{"words: '", "planted-file.exe is", "type: planted-file.bat is", "from blocked@world.example"} {
			if !strings.Contains(history, quote) {
				t.Errorf("the history of %s lacks %q: %s", name, quote, history)
			}
		}
	}
	for viewer, views := range map[string]map[string]string{
		"a read token":        fx.fetchAPI(readToken, "", messages),
		"the help desk":       fx.fetchAPI(fx.token("helpdesk"), "", messages),
		"support":             fx.fetchAPI(fx.token("support"), "", messages),
		"the partner":         fx.fetchAPI(fx.token("acme"), "firm", messages),
		"the owner":           fx.fetchAPI(fx.token("firm"), "", messages),
		"support's browser":   fx.fetchPages("support", "/history", "/quarantine"),
		"the partner's pages": fx.fetchPages("acme", "/as/firm/history"),
		"the owner's pages":   fx.fetchPages("firm", "/my/history"),
		"the log":             {"/history": fx.log.String()},
	} {
		for path, text := range views {
			quotesFrom := strings.Contains(text, "from blocked@") || strings.Contains(text, "entry for blocked@")
			if word := plantedWord.FindString(text); word != "" || quotesFrom {
				t.Errorf("%s gets %q in %s: %s", viewer, word, path, text)
			}
		}
		if !strings.Contains(fmt.Sprint(views), "bounces@world.example") {
			t.Errorf("%s does not get the envelopes", viewer)
		}
	}
}

func TestAReportShowsAPartnerNothingOfAReturnedMessage(t *testing.T) {
	fx := startForwardingFirm(t)
	fx.addCustomer("unmanaged")
	for login, hasHeader := range map[mail.Login]bool{"firm": false, "unmanaged": true} {
		address := "ceo@" + string(login) + ".example"
		fx.must(nil, fx.admin.PutForward(t.Context(), address, wire.PutForward{To: []mail.Address{"rejects@public.example"}}))
		message := plantedMessage("planted-from@world.example", "planted-file.txt")
		fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "bounces@world.example", []string{address}, message))
		var queued []wire.QueueRow
		harness.Retry(t, "the postmaster gets a report", func() (err error) {
			queued, err = web.All(fx.admin.Messages(t.Context(), wire.Filter{Queue: "account/" + string(login)}, client.Page{}))
			if len(queued) != 1 {
				return fmt.Errorf("%d messages: %v", len(queued), err)
			}
			return nil
		})
		var report strings.Builder
		fx.must(nil, fx.admin.Body(t.Context(), &report, queued[0].QueueID, false))
		if text := report.String(); !strings.Contains(text, address) || plantedWord.MatchString(text) != hasHeader {
			t.Errorf("the report for %s: %s", login, text)
		}
	}
}
