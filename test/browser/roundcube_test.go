package browser

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"go.yaml.in/yaml/v3"

	"bsmtpd/test/harness"
	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

const (
	roundcubeRoot     = "/var/lib/roundcube"
	roundcubeUser     = "anna@office.example"
	roundcubePassword = "a long office password"

	catalog = "From: Eva <eva@world.example>\nDate: Mon, 5 Jan 2026 08:00:00 +0000\nMessage-ID: <catalog@world.example>\n" +
		"Subject: Garden benches\n\nHello Anna,\n\nour spring catalog of garden benches is ready. The oak model now comes in three\n" +
		"widths, and we deliver on Tuesdays and Fridays. Let me know which of them suits your terrace.\n"
)

// roundcube is a browser tab on Debian's Roundcube, which is configured as in the manual.
type roundcube struct {
	*browserTab
	server    *harness.Server
	smarthost *customerServer
	dir       string // holds Roundcube's configuration, database and logs
}

func (r *roundcube) must(err error) {
	if r.t.Helper(); err != nil {
		r.t.Fatal(err)
	}
}

func startRoundcube(t *testing.T) *roundcube {
	php := harness.Need(t, "php", "php-cli")
	if _, err := os.Stat(roundcubeRoot + "/plugins/markasjunk"); err != nil {
		t.Skip("no Roundcube here (Debian packages roundcube-plugins and roundcube-sqlite3)")
	}
	web, imap, submission := harness.FreeAddr(t, "127.0.0.1"), harness.FreePort(t), harness.FreePort(t)
	r := &roundcube{browserTab: newTab(t, &fixture{URL: "http://" + web}, displayMode{}), smarthost: startCustomerServer(t, ""), dir: t.TempDir()}
	page, err := os.ReadFile("../../doc/howto/roundcube.md")
	r.must(err)
	guide := map[string]string{}
	local := strings.NewReplacer("mail.provider.example", "localhost", ":993", ":"+imap, ":465", ":"+submission, "192.0.2.80", "127.0.0.1")
	for _, block := range manual.Blocks(local.Replace(string(page))) {
		guide[block.Language] += block.Text
	}
	var settings harness.Settings
	r.must(yaml.Unmarshal([]byte(guide["yaml"]), &settings))
	cert, key, err := harness.WriteSelfSignedCert(r.dir, "localhost")
	r.must(err)
	r.server = harness.NewServer(t, harness.Isolated().With(settings).With(harness.Settings{
		"smtpd.tls_cert": cert, "smtpd.tls_key": key, "mailbox.pop3.listen": []string{},
		"mailbox.imap.listen": []string{}, "mailbox.imap.listen_tls": []string{net.JoinHostPort("127.0.0.1", imap)},
		"relay.listen": []string{}, "relay.listen_tls": []string{net.JoinHostPort("127.0.0.1", submission)}, "relay.spf.policy": "off",
		"delivery.smarthost": r.smarthost.addr, "delivery.resolver": []string{"127.0.0.1:1"}}))
	r.server.Start()
	for _, command := range []string{"account add office --plan paid --filtered", "domain add office.example --account office --kind catch-all",
		"mailbox add --no-password --quota 1GiB " + roundcubeUser} {
		r.server.CLI(strings.Fields(command)...)
	}
	r.must(r.server.TryInput(roundcubePassword+"\n", "account", "password", roundcubeUser, "--stdin").Err())

	config := `<?php
		$config['db_dsnw'] = 'sqlite:///' . __DIR__ . '/db';
		$config['log_dir'] = $config['temp_dir'] = __DIR__;
		$config['imap_debug'] = true;
		` + guide["php"]
	r.must(os.WriteFile(filepath.Join(r.dir, "config.inc.php"), []byte(config), 0o600))
	for _, name := range []string{"defaults.inc.php", "mimetypes.php"} {
		r.must(os.Symlink(filepath.Join(roundcubeRoot, "config", name), filepath.Join(r.dir, name)))
	}
	proc, err := harness.Start([]string{php, "-d", "openssl.cafile=" + cert, "-S", web, "-t", roundcubeRoot + "/public_html"}, "ROUNDCUBE_CONFIG_DIR="+r.dir)
	r.must(err)
	t.Cleanup(proc.Kill)
	r.must(proc.WaitUntil(func() error { return harness.CheckListening(web) }))
	return r
}

// fillInbox imports count messages. Each sort order starts with a different one.
func (r *roundcube) fillInbox(count int) {
	var mbox strings.Builder
	add := func(message string) {
		mbox.WriteString("From eva@world.example Mon Jan  5 08:00:00 2026\nTo: " + roundcubeUser + "\n" + message + "\n")
	}
	add("From: Zoe <a@world.example>\nMessage-ID: <zoe@world.example>\nSubject: Last sender\n\ntext\n")
	add("From: eva@world.example\nSubject: =?utf-8?q?Z=C3=BCrich?=\n\ntext\n")
	add("From: eva@world.example\nDate: 1 Feb 2026 08:00:00 +0000\nSubject: Latest date\n\nquince\n")
	for i := range count - 5 {
		date := time.Date(2025, 1, 1, 0, i*7919%count, 0, 0, time.UTC).Format(time.RFC1123Z)
		add(fmt.Sprintf("From: Shop %d <shop@world.example>\nDate: %s\nMessage-ID: <%d@world.example>\nSubject: Order %d\n\ntext\n", i%97, date, i, i))
	}
	add("From: eva@world.example\nIn-Reply-To: <zoe@world.example>\nSubject: Re: Last sender\n\ntext\n")
	add(catalog)
	file := filepath.Join(r.dir, "inbox")
	r.must(os.WriteFile(file, []byte(mbox.String()), 0o600))
	r.server.CLI("mailbox", "import", roundcubeUser, "--mbox", file)
}

func (r *roundcube) log(name string) string {
	text, _ := os.ReadFile(filepath.Join(r.dir, name+".log")) // it exists only once something is logged
	return string(text)
}

// await waits until Roundcube is idle and the first element that matches selector contains text.
func (r *roundcube) await(selector, text string) {
	r.t.Helper()
	err := harness.Poll(func() error {
		got, err := run(r.browserTab, chromedp.Evaluate[string](fmt.Sprintf(`rcmail.loaded && !rcmail.busy ? document.querySelector(%q).innerText : ""`, selector)))
		if err == nil && !strings.Contains(got, text) {
			err = fmt.Errorf("got %q", got)
		}
		return err
	})
	if err != nil {
		r.t.Fatalf("waiting for %q in %s: %v\n%.2000s\n%s", text, selector, err, r.text(), r.log("errors"))
	}
}

func (r *roundcube) press(selector string) {
	r.t.Helper()
	r.do(chromedp.Click(chromedp.CSS(selector)))
}

func (r *roundcube) enter(selector, keys string) {
	r.t.Helper()
	r.do(chromedp.SendKeys(chromedp.CSS(selector), keys))
}

// setListOption changes a field in the options dialog of the message list.
func (r *roundcube) setListOption(name, value string) {
	r.t.Helper()
	r.press("#layout-list a.options")
	r.do(chromedp.SetValue(chromedp.CSS(`.ui-dialog select[name="`+name+`"]`), value))
	r.press(".ui-dialog button.mainaction")
}

// screenshot saves the page if -screens is set.
func (r *roundcube) screenshot(name string) {
	if *screenshotDir != "" {
		r.must(os.MkdirAll(*screenshotDir, 0o755))
		r.must(os.WriteFile(filepath.Join(*screenshotDir, "roundcube-"+name+".png"), mustRun(r.browserTab, chromedp.FullScreenshot(100)), 0o644))
	}
}

const (
	firstRow    = "#messagelist tbody tr"
	listCounter = "#layout-list .pagenav-text"
)

func TestRoundcubeWorksAsTheManualConfiguresIt(t *testing.T) {
	tier.Integration(t)
	r, count := startRoundcube(t), tier.Pick(120, 120, 10_000)
	r.fillInbox(count)
	r.open("/")
	r.enter("#rcmloginuser", roundcubeUser)
	r.enter("#rcmloginpwd", roundcubePassword+"\r")
	r.await(listCounter, fmt.Sprint("1 to 50 of ", count))
	r.sortAndSearch(count)
	r.moveToJunk()
	r.send()

	dialogue := r.log("imap")
	for _, command := range []string{"UID SORT (DATE)", "UID SORT (DISPLAYFROM)", "UID THREAD REFS", "UID MOVE"} {
		if !strings.Contains(dialogue, command) {
			t.Errorf("Roundcube did not use %s", command)
		}
	}
	for line := range strings.Lines(dialogue) {
		if strings.Contains(line, " BAD ") || strings.Contains(line, " NO ") || strings.Contains(line, "FETCH 1:*") {
			t.Errorf("a command failed or fetched the whole folder: %s", line)
		}
	}
}

func (r *roundcube) sortAndSearch(count int) {
	for _, order := range []struct{ column, first string }{{"subject", "Zürich"}, {"from", "Zoe"}, {"date", "Latest date"}} {
		r.setListOption("sort_col", order.column)
		r.await(firstRow, order.first)
	}
	r.screenshot("sorted")
	r.setListOption("mode", "threads")
	r.await(listCounter, fmt.Sprint("Threads 1 to 50 of ", count-1))
	r.setListOption("mode", "list")
	r.await(listCounter, fmt.Sprint("Messages 1 to 50 of ", count))
	for _, search := range []struct{ text, found string }{{"zürich", "Zürich"}, {"body:quince", "Latest date"}, {"benches", "Garden benches"}} {
		r.do(chromedp.Evaluate[chromedp.Void](`document.querySelector("#mailsearchform").value = ""`))
		r.enter("#mailsearchform", search.text+"\r")
		r.await(firstRow, search.found)
		r.await(listCounter, "1 to 1 of 1")
	}
}

// moveToJunk opens the catalog, which must be first in the list, and marks it as spam.
func (r *roundcube) moveToJunk() {
	isTagged := func() bool {
		var trial struct{ Verdict string }
		result := r.server.TryInput(catalog, "filter", "test", "--to", roundcubeUser, "-o", "json", "-")
		r.must(result.Err())
		r.must(json.Unmarshal([]byte(result.Stdout), &trial))
		return trial.Verdict == "tag"
	}
	if isTagged() {
		r.t.Fatal("the catalog is spam before training")
	}
	r.press(firstRow + " span.subject a")
	harness.Until(r.t, "the message is shown", func() bool {
		text, _ := run(r.browserTab, chromedp.Evaluate[string](`document.querySelector("#messagecontframe").contentDocument.body.innerText`))
		return strings.Contains(text, "The oak model")
	})
	r.await(firstRow, "Garden benches")
	r.screenshot("search")
	r.press("#layout-content a.junk")
	harness.Until(r.t, "the filter is trained", isTagged)
	r.open("/?_task=mail&_mbox=Junk")
	r.await(firstRow, "Garden benches")
	r.screenshot("junk")
}

func (r *roundcube) send() {
	r.press("#taskmenu a.compose")
	r.await("#compose-content", "Subject")
	r.enter("#compose_to .recipient-input input", "eva@world.example,")
	r.enter("#compose-subject", "Lunch")
	r.enter("#composebody", "At noon?")
	r.screenshot("compose")
	r.press("button.send")
	r.await("#mailboxlist", "Sent")
	r.smarthost.expectMessage(r.t, "Lunch")
	r.open("/?_task=mail&_mbox=Sent")
	r.await(firstRow, "Lunch")
	r.screenshot("sent")
}
