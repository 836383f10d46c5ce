package portal

import (
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/events"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/portal/web"
)

func TestEveryErrorCodeHasASentenceInEachLanguage(t *testing.T) {
	for _, lang := range []string{web.English, web.Dutch} {
		text, err := os.ReadFile(lang + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		catalog := i18n.Parse(string(text))
		for code, key := range web.CodeKeys {
			if catalog[key] == "" {
				t.Errorf("%s.txt lacks %s, the sentence for code %s", lang, key, code)
			}
		}
		for kind := mail.Other; kind <= mail.Broken; kind++ { // every other code is shown by its kind
			if catalog[web.ErrorKeys[kind.String()]] == "" {
				t.Errorf("%s.txt lacks a sentence for kind %s", lang, kind)
			}
		}
	}
}

func TestEveryNetworkFailureHasADutchSentence(t *testing.T) {
	unspecific := []wire.Failure{"", wire.FailureOther, wire.FailureDeferred, wire.FailureRejected, wire.WebhookAddressBlocked}
	other := i18n.Diagnostic(web.Dutch, "error", string(wire.FailureOther))
	for _, failure := range allFailures() {
		if i18n.Diagnostic(web.Dutch, "error", string(failure)) == other && !slices.Contains(unspecific, failure) {
			t.Errorf("failure %q has no sentence", failure)
		}
	}
}

// allFailures returns every class that the API reports for a delivery attempt or a webhook.
func allFailures() (all []wire.Failure) {
	for _, c := range fault.Causes() {
		for _, info := range []fault.Info{{Cause: c}, {Cause: c, TimedOut: true}, {Cause: c, ReplyClass: 4}, {Cause: c, ReplyClass: 5}} {
			all = append(all, queues.FailureToWire(info))
		}
	}
	for _, c := range events.Causes {
		all = append(all, wire.Failure(c))
	}
	return all
}

func TestLoginPageFollowsTheCodeAndNotTheText(t *testing.T) {
	const misleading = "account jansen is disabled: it has moved to another server"
	responses := defaultResponses()
	fx := newFixture(t, responses)
	for code, want := range map[mail.Code]string{
		"denied":               "Incorrect username or password",
		mail.CodeAccountMoving: "is being moved to another server",
	} {
		responses["POST /sessions"] = wire.Problem{Status: 403, Kind: "denied", Code: code, Detail: misleading}
		if _, text, _ := fx.request("/login", url.Values{"login": {"jansen"}, "password": {"x"}}); !strings.Contains(text, want) {
			t.Errorf("code %s: the page lacks %q: %s", code, want, text)
		}
	}
}
