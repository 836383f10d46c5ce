package dnswatch

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
)

const elsewhere = "10 mx.other.example."

func TestOneLetterForEachChangeOneReminderAndOneWhenItIsRight(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen", "piet")
		w.publish("jansen.example MX", elsewhere)
		w.hears(25 * time.Minute)
		w.is("jansen", findings.StateUnconfirmed)
		w.hears(10*time.Minute, "jansen.example change")
		w.is("jansen", findings.StateFaulty)
		w.hears(6 * round)
		w.hears(2*round, "jansen.example reminder")
		before := w.commands.Load()
		w.hears(8 * round)
		if n := w.commands.Load() - before; n > 2*8 {
			t.Errorf("%d commands in eight rounds without a change; a round has two", n)
		}
		w.publish("jansen.example MX", "gone")
		w.hears(round+time.Hour, "jansen.example change")
		w.mend("jansen.example")
		w.hears(round+time.Hour, "jansen.example mended")
		if row, _ := w.rows().Status(findings.Key{Login: "jansen", Domain: "jansen.example"}); row.Version != 0 {
			t.Errorf("a domain that is right has a row: %+v", row)
		}
	})
}

func TestWhatOneTryOrOneResolverFindsIsNoFault(t *testing.T) {
	story(t, func(w *world) {
		w.customers("blip", "split", "half", "lame")
		w.publish("blip.example MX", "gone")
		w.records.Store("split.example MX", []string{elsewhere})
		w.publish("half.example MX", elsewhere)
		w.second.records.Store("half.example MX", []string{"silent"})
		w.publish("lame.example MX", "silent")
		w.hears(10 * time.Minute)
		w.is("blip", findings.StateUnconfirmed)
		w.mend("blip.example")
		w.hears(3 * round)
		w.is("blip", findings.StateOK)
		for _, login := range []string{"split", "half", "lame"} {
			w.is(login, findings.StateUnknown)
		}
	})
}

func TestSilenceIsNeitherRightAgainNorWorthAReminder(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen")
		w.publish("jansen.example MX", elsewhere)
		w.hears(time.Hour, "jansen.example change")
		w.publish("jansen.example MX", "silent")
		w.hears(9 * round)
		w.is("jansen", findings.StateFaulty)
		w.publish("jansen.example MX", elsewhere)
		w.hears(round+time.Hour, "jansen.example reminder")
	})
}

func TestResolversThatFailOrDenyEverythingStopTheWatch(t *testing.T) {
	for _, says := range []string{"silent", "gone"} {
		story(t, func(w *world) {
			w.customers("jansen")
			w.hears(time.Hour)
			w.all.Store(says)
			w.second.all.Store(says)
			w.hears(2 * round)
			w.is("jansen", findings.StateOK)
			w.warns("two resolvers must resolve the hosts in api.mx_hosts")
			w.all.Store("")
			w.second.all.Store("")
			w.publish("jansen.example MX", elsewhere)
			w.hears(time.Hour, "jansen.example change")
			w.warns("")
		})
	}
}

func TestAMistakeOfTheProviderReachesNoCustomer(t *testing.T) {
	story(t, func(w *world) {
		w.crowd(100)
		w.publish("mx3.provider.example A", "203.0.113.3")
		w.w.SetConfig(w.config, []string{"mx3.provider.example"})
		w.hears(2 * time.Hour)
		w.warns("DNS notifications for 100 domains are on hold")
		w.publish("c000007.example MX", elsewhere)
		w.w.SetConfig(w.config, ourHosts)
		w.decide(findings.ActionRescan)
		w.hears(2*time.Hour, "c000007.example change")
		w.warns("")
	})
}

func TestLettersThatAreHeldLeaveOrNotAsTheOperatorSays(t *testing.T) {
	for deed, letters := range map[findings.Action]int{findings.ActionSend: 30, findings.ActionSkip: 0} {
		story(t, func(w *world) {
			logins := w.crowd(40)
			for _, login := range logins[:30] {
				w.publish(login+".example MX", elsewhere)
			}
			w.hears(2 * round)
			w.decide(deed)
			if got := w.after(time.Hour); len(got) != letters {
				t.Fatalf("after %s: %q", deed, got)
			}
			w.warns("")
			w.publish("c000003.example MX", "gone")
			w.hears(round+time.Hour, "c000003.example change")
		})
	}
}

func TestLettersThatComeOneByOneAreCountedForADay(t *testing.T) {
	story(t, func(w *world) {
		w.config.MostLetters, w.config.Remind = 3, 0
		w.w.SetConfig(w.config, ourHosts)
		sent := 0
		for _, login := range w.crowd(5) {
			w.publish(login+".example MX", elsewhere)
			w.decide(findings.ActionRescan)
			sent += len(w.after(time.Hour))
		}
		if sent != 3 {
			t.Errorf("%d letters have left", sent)
		}
		w.warns("DNS notifications for 2 domains are on hold")
		w.hears(day, "c000003.example change", "c000004.example change")
	})
}

func TestTwoLeadersAndLostAnswersMakeOneLetter(t *testing.T) {
	story(t, func(w *world) {
		w.watcher()
		w.loses.Store(1)
		w.customers("jansen", "piet")
		w.publish("jansen.example MX", elsewhere)
		w.publish("piet.example MX", elsewhere)
		w.hears(2*round, "jansen.example change", "piet.example change")
	})
}

func TestTheNextLeaderGoesOnWhereTheRoundIs(t *testing.T) {
	story(t, func(w *world) {
		w.crowd(2*stretch + 50)
		time.Sleep(time.Minute + (stretch+20)*time.Second)
		w.w.Lead(false)
		w.publish("c000001.example MX", elsewhere)
		w.publish("c000210.example MX", elsewhere)
		w.hears(time.Hour)
		w.watcher()
		w.hears(time.Hour, "c000210.example change")
	})
}

func TestNothingIsProposedBesideAnOlderMember(t *testing.T) {
	story(t, func(w *world) {
		w.older.Store(true)
		w.customers("jansen")
		w.publish("jansen.example MX", elsewhere)
		if w.hears(round); w.commands.Load()+w.asked.Load() != 0 || !strings.Contains(w.w.Off(), "older build") {
			t.Errorf("%d commands, %d questions, off: %q", w.commands.Load(), w.asked.Load(), w.w.Off())
		}
	})
}

func TestWhoIsStillMovingHereOrHasLeftIsLeftAlone(t *testing.T) {
	story(t, func(w *world) {
		w.config.Grace = 3 * round
		w.w.SetConfig(w.config, ourHosts)
		w.customers("quick", "slow", "closed")
		for _, login := range []string{"quick", "slow", "closed"} {
			w.publish(login+".example MX", elsewhere)
		}
		w.hears(2 * round)
		w.mend("quick.example") // after the last look before his time is over
		w.must(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "closed", Inactive: "has left"}, IfVersion: directory.AnyVersion}}}.Apply(tx, now())
			return err
		})
		w.hears(2*round, "slow.example change")
		w.is("closed", findings.StateOK)
	})
}

func TestTheOwnerOfARemovedDomainIsToldUnlessItComesBack(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen", "oops")
		w.remove("jansen")
		w.remove("oops")
		w.hears(3 * time.Minute)
		w.customers("oops")
		w.hears(round, "jansen.example removal")
		w.is("jansen", findings.StateOK)
		w.is("oops", findings.StateOK)
	})
}

func TestWhoHasHadTheLetterAboutSPFAloneGetsNoSecond(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen", "piet", "quiet")
		w.sends("jansen")
		w.sends("piet")
		w.must(func(tx kv.Tx) error {
			_, err := relay.RecordSPFStatus{Login: "jansen", Domain: "jansen.example", Failing: true}.Apply(tx, now())
			return err
		})
		w.hears(8*round, "piet.example change", "piet.example reminder")
		w.publish("jansen.example TXT", "v=spf1 ip4:203.0.113.0/24 -all")
		w.hears(round+time.Hour, "jansen.example mended")
	})
}

func TestANodeThatIsDownMendsNobodysRecord(t *testing.T) {
	for _, down := range []int64{1, 2} {
		story(t, func(w *world) {
			w.customers("jansen", "piet")
			w.sends("jansen")
			w.publish("jansen.example TXT", "v=spf1 ip4:203.0.113.25 -all")
			w.hears(time.Hour, "jansen.example change")
			w.down.Store(down)
			w.hears(round)
			w.w.Lead(false)
			w.w = w.watcher() // who has never heard from that node
			w.sends("piet")
			w.hears(round + time.Hour)
			w.is("jansen", findings.StateFaulty)
			w.down.Store(0)
			w.hears(round+time.Hour, "piet.example change")
		})
	}
}

func TestWhatTheProvidersSPFRecordLacksIsNoFaultOfACustomer(t *testing.T) {
	story(t, func(w *world) {
		w.include.Store("spf.provider.example")
		w.publish("spf.provider.example TXT", "v=spf1 ip4:203.0.113.25 -all")
		w.customers("jansen", "piet")
		w.sends("jansen")
		w.sends("piet")
		w.publish("jansen.example TXT", "v=spf1 mx include:spf.provider.example -all")
		w.hears(time.Hour)
		w.is("jansen", findings.StateUnknown)
		w.warns("the SPF record of spf.provider.example")
		w.publish("spf.provider.example TXT", "v=spf1 ip4:203.0.113.0/24 -all")
		w.hears(round, "piet.example change")
		w.is("jansen", findings.StateOK)
		w.warns("")
	})
}

func TestInLastingTroubleTheLetterAboutSPFAloneTakesOver(t *testing.T) {
	story(t, func(w *world) {
		watches := func(want bool) {
			t.Helper()
			if w.w.Watches() != want {
				t.Fatalf("that it watches is not %v", want)
			}
		}
		w.customers("jansen")
		w.sends("jansen")
		w.hears(10 * time.Minute)
		w.is("jansen", findings.StateUnconfirmed)
		w.second.all.Store("silent")
		w.hears(lasting / 2)
		watches(true)
		w.hears(lasting)
		watches(false)
		w.must(func(tx kv.Tx) error {
			_, err := relay.RecordSPFStatus{Login: "jansen", Domain: "jansen.example", Failing: true}.Apply(tx, now())
			return err
		})
		w.second.all.Store("")
		w.hears(round)
		watches(true)
		w.is("jansen", findings.StateFaulty)
	})
}

func TestSkipStopsTheLettersThatAreLeaving(t *testing.T) {
	for _, removed := range []bool{false, true} {
		story(t, func(w *world) {
			for _, login := range w.crowd(40) {
				if w.publish(login+".example MX", elsewhere); removed {
					w.remove(login)
				}
			}
			w.hears(time.Hour)
			w.decide(findings.ActionSend)
			for len(w.after(700*time.Millisecond)) == 0 {
			}
			w.decide(findings.ActionSkip)
			if got := w.after(time.Hour); len(got) > 1 { // one may have been on its way
				t.Errorf("%d more have left", len(got))
			}
		})
	}
}

func TestNoLetterAboutADomainThatAnotherCustomerHasByNow(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen", "piet")
		w.remove("jansen")
		w.must(func(tx kv.Tx) error {
			_, err := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "piet"}}}}.Apply(tx, now())
			return err
		})
		w.hears(time.Hour)
		w.is("jansen", findings.StateOK)
	})
}

func TestNoLetterAboutADomainThatIsRemovedWhileItIsNew(t *testing.T) {
	story(t, func(w *world) {
		w.config.Grace = time.Hour
		w.w.SetConfig(w.config, ourHosts)
		w.customers("jansen", "jnasen")
		w.hears(58 * time.Minute)
		w.remove("jnasen")
		w.hears(10 * time.Minute)
		w.is("jnasen", findings.StateOK)
		w.remove("jansen")
		w.hears(10*time.Minute, "jansen.example removal")
	})
}

func TestSettingsThatCannotBeSayWhatToUse(t *testing.T) {
	for says, change := range map[string]func(*Config){
		"resolvers: 1 listed":      func(c *Config) { c.Resolvers = []string{"192.0.2.53"} },
		"is listed twice":          func(c *Config) { c.Resolvers = []string{"192.0.2.53", "192.0.2.53:53"} },
		"is not an IP address":     func(c *Config) { c.Resolvers = []string{"ns.example", "192.0.2.53"} },
		"again: 0s is not allowed": func(c *Config) { c.Again = 0 },
		"most_letters: -1":         func(c *Config) { c.MostLetters = -1 },
	} {
		c := Config{Every: round, Again: time.Minute}
		if change(&c); c.Check() == nil || !strings.Contains(c.Check().Error(), says) {
			t.Errorf("%+v: %v, not %q", c, c.Check(), says)
		}
	}
}
