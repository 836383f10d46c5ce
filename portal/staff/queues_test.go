package staff

import (
	"io/fs"
	"net/http/httptest"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/portal/web"
)

// If the Queues page ignored a parameter in a link to one customer's mail, it would show all customers' mail, with
// a button that removes all of it.
func TestQueueLinksUseKnownParameters(t *testing.T) {
	link, action := regexp.MustCompile(`"/queues\?([^"]+)"`), regexp.MustCompile(`{{[^}]*}}`)
	sources := os.DirFS("..")
	files, err := fs.Glob(sources, "pages/*.html")
	if err != nil {
		t.Fatal(err)
	}
	links := 0
	for _, name := range files {
		text, err := fs.ReadFile(sources, name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(action.ReplaceAllString(string(text), "x"), -1) {
			links++
			query, err := url.ParseQuery(strings.ReplaceAll(m[1], "&amp;", "&"))
			req := &web.Request{HTTP: httptest.NewRequest("GET", "/queues?"+query.Encode(), nil)}
			f := requestedQueueFilter(req)
			for param := range query {
				if err != nil || !f.values().Has(param) {
					t.Errorf("%s links to /queues?%s, which ignores %s", name, m[1], param)
				}
			}
		}
	}
	if links == 0 {
		t.Error("no page leads to the queues")
	}
}

// The buttons must act on exactly the mail that the page shows. If a filter field were lost in the URL or a form,
// an operator could hold all customers' mail by mistake.
func TestQueueFilterRoundTrip(t *testing.T) {
	var f queueFilter
	value := reflect.ValueOf(&f).Elem()
	for i := range value.NumField() {
		value.Field(i).SetString("value of " + value.Type().Field(i).Name)
	}
	if got := parseQueueFilter(f.values().Get); got != f {
		t.Errorf("the round trip returned %+v", got)
	}
	if all := (&queueFilter{Client: "192.0.2.1"}).messageFilter(); all.Whom != "192.0.2.1" {
		t.Errorf("the message filter for one client is %+v", all)
	}
}

// The command on the confirmation page must select the same mail as the page. With a filter field missing, it would
// affect more mail, or all of it.
func TestTheCommandHasTheWholeFilter(t *testing.T) {
	for field, s := range map[string]selection{
		"sender": {Filter: queueFilter{Sender: "x@y.example"}}, "recipient": {Filter: queueFilter{To: "x@y.example"}}, "client": {Filter: queueFilter{Client: "192.0.2.1"}},
		"queue": {Filter: queueFilter{Queue: "account/jansen"}}, "older": {Filter: queueFilter{Older: "4h"}}, "younger": {Filter: queueFilter{Younger: "4h"}}, "state": {Filter: queueFilter{State: "hold"}},
	} {
		s.Action, s.All, s.Filter.By = "remove", true, "message"
		if text, command := s.describe(); !strings.Contains(command, " --") || strings.Contains(text, "all mail") {
			t.Errorf("%s: %q is %q", field, text, command)
		}
	}
}
