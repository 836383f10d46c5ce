package policy

// Hidden is the set of threats that uninspected content may conceal.
type Hidden uint8

// The members of Hidden.
const (
	HiddenFiles  Hidden = 1 << iota // any kind of file or macro
	HiddenAuthor                    // a spoofed or forged author
	HiddenVirus                     // a virus
	HiddenAll    = HiddenFiles | HiddenAuthor | HiddenVirus
)

// strictest returns Quarantine if the rules would act on anything in h, so that exceeding an inspection limit does
// not bypass a setting. The message is neither rejected nor tagged as spam, because nothing was found and it may be
// legitimate.
func (r *Rules) strictest(h Hidden, allowed bool) Verdict {
	v := Accept
	if h&HiddenFiles != 0 {
		for _, s := range fileSettings {
			v = max(v, r.Files[s.Key])
		}
	}
	if h&HiddenAuthor != 0 {
		v = max(v, r.verdictFor(&Finding{Class: Spoofed}, allowed), r.verdictFor(&Finding{Class: Forged, Action: Quarantine}, allowed))
	}
	if h&HiddenVirus != 0 {
		v = max(v, r.Virus)
	}
	if v == Accept {
		return Accept
	}
	return Quarantine
}
