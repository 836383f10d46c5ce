package api

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// problemCode returns the code in an error response.
func problemCode(response string) mail.Code {
	var p wire.Problem
	json.Unmarshal([]byte(response), &p)
	return p.Code
}

func wantCause(t testing.TB, err error, code mail.Code, field string) {
	t.Helper()
	if mail.CodeOf(err) != code || mail.FieldOf(err) != field {
		t.Errorf("%v: code %q and field %q, want %q and %q", err, mail.CodeOf(err), mail.FieldOf(err), code, field)
	}
}

func TestOpenAPIListsEveryErrorCode(t *testing.T) {
	var doc struct {
		Components struct {
			Schemas map[string]struct{ Properties map[string]map[string]any }
		}
	}
	noError(t, json.Unmarshal([]byte(openAPIJSON(t)), &doc))
	property := doc.Components.Schemas["Problem"].Properties["code"]
	if property["enum"] != nil {
		t.Error("an enum makes generated clients reject the codes of later releases")
	}
	source, err := os.ReadFile("../mail/code.go")
	noError(t, err)
	var codes []string
	for _, m := range regexp.MustCompile(`\bCode\s*= "([^"]*)"`).FindAllStringSubmatch(string(source), -1) {
		codes = append(codes, m[1])
	}
	for kind := mail.Other; kind <= mail.Broken; kind++ {
		codes = append(codes, kind.String())
	}
	description := fmt.Sprint(property["description"])
	for _, code := range codes {
		if strings.Count(description, "\n- `"+code+"`: ") != 1 {
			t.Errorf("code %s must be listed once; see api/endpoint/codes.go", code)
		}
	}
	if listed := strings.Count(description, "\n- `"); listed != len(codes) {
		t.Errorf("%d codes are listed, but %d are declared", listed, len(codes))
	}
}

func TestProblemTakesItsCodeFromTheCause(t *testing.T) {
	moving := directory.MoveClosed.Err("jansen")
	remote := &body.RemoteError{Err: os.ErrNotExist}
	for want, err := range map[mail.Code]error{
		mail.CodeAccountMoving:      &mail.Error{Kind: mail.Limit, Err: fmt.Errorf("stopped after 3 messages: %w", moving)},
		mail.CodeObjectStoreFailure: &mail.Error{Kind: mail.Unavailable, Err: remote},
		"limit":                     mail.Fail(mail.Limit, moving.Error()),
		"unavailable":               &mail.Error{Kind: mail.Unavailable, Err: mail.Fail(mail.NotFound, "at a peer").WithCode("not-found")},
		"other":                     os.ErrClosed,
	} {
		if got := endpoint.ProblemOf(err).Code; got != want {
			t.Errorf("%v: code %q, want %q", err, got, want)
		}
	}
}

// These responses are written by huma, by middleware and by the router.
func TestErrorsOutsideHandlersHaveACode(t *testing.T) {
	fx := newFixture(t)
	for _, c := range []struct{ method, path, body, code, field string }{
		{"GET", "/nowhere", "", "not-found", ""},
		{"GET", "/accounts?stale=maybe", "", "invalid", ""},
		{"GET", "/accounts?limit=many", "", "invalid", "limit"},
		{"GET", "/accounts?colour=red", "", "unknown-field", "colour"},
		{"POST", "/accounts", `{"login":"piet","colour":"red"}`, "unknown-field", "colour"},
		{"POST", "/accounts", `{"login":"piet","quota":"much"}`, "invalid", "quota"},
		{"POST", "/accounts", `{`, "invalid", ""},
	} {
		_, text := fx.rawAdmin(c.method, wire.Prefix+c.path, c.body)
		var p wire.Problem
		noError(t, json.Unmarshal([]byte(text), &p))
		if string(p.Code) != c.code || p.Field != c.field {
			t.Errorf("%s %s %s: %s", c.method, c.path, c.body, text)
		}
	}
	wantCause(t, errOf(fx.clientWithToken("").Me(fx.ctx())), "denied", "")
	wantCause(t, errOf(fx.clientWithToken("wrong").Me(fx.ctx())), "denied", "")
}

func TestCodesAndFieldsReachTheClient(t *testing.T) {
	fx := newFixture(t)
	fx.enableAll()
	fx.addAccount("jansen", "192.0.2.10")
	ctx := fx.ctx()
	add := func(a wire.Account) error { return errOf(fx.admin.AddAccount(ctx, a)) }
	// The results of a command.
	wantCause(t, add(wire.Account{Login: "jansen"}), "exists", "login")
	wantCause(t, add(wire.Account{Login: "piet", Addresses: []string{"192.0.2.10"}}), "exists", "addresses")
	wantCause(t, add(wire.Account{Login: "piet", Aliases: []string{"jansen"}}), "exists", "aliases")
	wantCause(t, add(wire.Account{Login: "piet", RADIUSNames: []string{"jansen"}}), "exists", "radius_names")
	for domain, code := range map[mail.Domain]mail.Code{"a..b": "invalid", "jansen.example": "exists"} {
		wantCause(t, errOf(fx.admin.AddDomain(ctx, wire.Domain{Name: domain, Login: "jansen"})), code, "domain")
	}
	// The text of these errors names another field.
	wantCause(t, add(wire.Account{Login: "piet", Route: "contact address"}), "invalid", "route")
	wantCause(t, add(wire.Account{Login: "piet", Contact: "route"}), "invalid", "contact")

	wantCause(t, errOf(fx.admin.SetAccountFilter(ctx, "jansen", wire.Filters{"greylist": "maybe"})), "invalid", "greylist")
	wantCause(t, fx.admin.SetContact(ctx, "jansen", wire.PutContact{Contact: new(mail.Address("jan@jansen"))}), mail.CodeDomainWithoutDot, "")
	customer := wire.ListPut{Whom: "jansen.example"}
	wantCause(t, errOf(fx.admin.PutEntry(ctx, customer)), mail.CodeConfirmationRequired, "")
	wantCause(t, errOf(fx.clientWithToken("").LogIn(ctx, wire.LogIn{Link: "session_unknown"})), mail.CodeLinkExpired, "")

	for state, code := range map[directory.MoveState]mail.Code{
		directory.MoveClosed: mail.CodeAccountMoving,
		directory.MovedAway:  mail.CodeAccountMoved,
	} {
		noError(t, fx.apply(func(txn *spool.Txn) error { return directory.SetMoveState(txn.Tx, "jansen", state) }))
		wantCause(t, errOf(fx.sessionOf("account/jansen").Me(ctx)), code, "")
	}
}

func TestCodeDoesNotRevealWhichNamesExist(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.addAccount(zebra)
	fx.addUser("marloes", "operator")
	for _, name := range []string{"marloes", "jansen", "ursula@jansen.example", "unknown", "unknown@jansen.example"} {
		_, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Name: name, Password: "wrong"})
		wantCause(t, err, "denied", "")
	}
	partner := fx.sessionOf("person/acme")
	for _, login := range []mail.Login{zebra, "unknown"} {
		wantCause(t, errOf(partner.For(login).Account(fx.ctx(), login)), "not-found", "")
	}
}

// Handlers rely on the path types to validate a login or domain, so every endpoint must use them.
func TestEveryEndpointRejectsAnInvalidLoginOrDomain(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	valid := strings.NewReplacer("{login}", "jansen", "{domain}", "jansen.example")
	otherParams := regexp.MustCompile(`\{\w+\}`)
	for _, op := range fx.operations() {
		validatesBody := op.method == "PUT" && slices.Contains([]string{"/accounts/{login}", "/domains/{domain}"}, strings.TrimPrefix(op.path, wire.Prefix))
		for param, want := range map[string]string{"{login}": `login "a!b" contains`, "{domain}": `domain "a!b": `} {
			if validatesBody || !strings.Contains(op.path, param) {
				continue
			}
			path := otherParams.ReplaceAllString(valid.Replace(strings.Replace(op.path, param, "a!b", 1)), "1")
			status, response := fx.rawAdmin(op.method, path, "{}")
			var p wire.Problem
			json.Unmarshal([]byte(response), &p)
			if status != 422 || p.Code != "invalid" || !strings.HasPrefix(p.Detail, want) {
				t.Errorf("%s %s: %d %s", op.method, path, status, response)
			}
		}
	}
}

func TestPathParametersAreNormalized(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	_, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "xn--mnchen-3ya.example", Login: "jansen"})
	noError(t, err)
	for _, path := range []string{"/accounts/JANSEN", "/domains/M%C3%BCnchen.Example."} {
		if status, response := fx.rawAdmin("GET", wire.Prefix+path, ""); status != 200 {
			t.Errorf("GET %s: %d %s", path, status, response)
		}
	}
}
