package users

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

func (o *office) addPasskey(p Person, id string) error {
	return PutPasskey{Who: PersonOf(p.Name), Of: p.Made, ID: []byte(id), Key: []byte("key"), Name: "my " + id, By: "person/" + p.Name}.Apply(o.tx, o.now)
}

// names are the passkeys that somebody has.
func (o *office) names(w Who) (out []string) {
	o.t.Helper()
	var err error
	for p := range (Reader{o.tx}).Passkeys(w, &err) {
		out = append(out, p.Name)
	}
	o.want(err, 0)
	return out
}

func TestAPasskeyIsGoodWithoutACodeAndEachAnswerOnce(t *testing.T) {
	o := newOffice(t)
	marloes, pieter := o.add("marloes", Operator), o.add("pieter", Operator)
	o.want(PutFactor{Who: PersonOf("marloes"), Secret: "JBSWY3DPEHPK3PXP", Of: marloes.Made}.Apply(o.tx, o.now), 0)
	o.want(o.addPasskey(marloes, "phone"), 0)
	o.want(o.addPasskey(pieter, "phone"), mail.Exists)
	by := func(p Person, asked mail.Time) (Digest, error) {
		return o.enter(p, func(e *Enter) { e.Passkey, e.Asked, e.Count = PasskeyOf([]byte("phone")), asked, 3 })
	}
	_, err := o.enter(marloes, nil)
	o.want(err, mail.Denied) // a code is needed
	asked := o.now
	o.wait(time.Second)
	d, err := by(marloes, asked)
	o.want(err, 0)
	if s, err := (Reader{o.tx}).Session(d); err != nil || !s.Keyed {
		t.Errorf("%+v, %v", s, err)
	}
	_, err = by(marloes, asked)
	o.want(err, mail.Denied)
	_, err = by(pieter, o.now)
	o.want(err, mail.Denied)
	_, err = by(marloes, o.now)
	o.want(err, 0)
	if p, err := (Reader{o.tx}).Passkey(PasskeyOf([]byte("phone"))); err != nil || p.Used != o.now || p.Count != 3 {
		t.Errorf("%+v, %v", p, err)
	}
	o.want(second(RemovePasskey{Who: PersonOf("pieter"), Digest: PasskeyOf([]byte("phone"))}.Apply(o.tx)), mail.NotFound)
	o.want(second(RemovePasskey{Who: PersonOf("marloes"), Digest: PasskeyOf([]byte("phone"))}.Apply(o.tx)), 0)
	_, err = by(marloes, o.now+1)
	o.want(err, mail.Denied)
}

func second[T any](_ T, err error) error { return err }

func TestPasskeysLeaveWithWhoeverHasThem(t *testing.T) {
	o := newOffice(t)
	marloes := o.add("marloes", Operator)
	for i := range MaxPasskeys {
		o.want(o.addPasskey(marloes, string(rune('a'+i))), 0)
	}
	o.want(o.addPasskey(marloes, "one more"), mail.Limit)
	o.want(Remove{Name: "marloes"}.Apply(o.tx), 0)
	if left := o.names(""); len(left) > 0 {
		t.Errorf("marloes has gone, and left %q", left)
	}

	// An account of the same name is another one.
	jansen := AccountOf("jansen")
	for _, p := range []PutPasskey{{Of: 1, ID: []byte("old")}, {Of: 2, ID: []byte("new")}} {
		p.Who, p.Key, p.Name = jansen, []byte("key"), string(p.ID)
		o.want(p.Apply(o.tx, o.now), 0)
	}
	n, err := (Expire{Limit: 10}).Apply(o.tx, o.now, func(mail.Login) (mail.Time, error) { return 2, nil })
	if left := o.names(jansen); n != 1 || err != nil || len(left) != 1 || left[0] != "new" {
		t.Errorf("%d have gone, %v; %q are left", n, err, left)
	}
	if n, err := ForgetPasskeys(o.tx, 10); n != 2 || err != nil || len(o.names("")) > 0 {
		t.Errorf("%d rows were forgotten, %v", n, err)
	}
}
