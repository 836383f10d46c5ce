package directory

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// DomainFor returns the domain that receives mail for name, or nil if there is none. That is the domain with this
// name, or else the nearest parent with Subdomains set. A parent does not reach past a provider domain or a domain of
// another account, so an account never receives mail for a name below someone else's domain.
func (r Reader) DomainFor(name mail.Domain) (*Domain, error) {
	nearest, err := r.Domain(name)
	if nearest != nil || err != nil || strings.HasPrefix(string(name), "[") {
		return nearest, err
	}
	for !slices.Contains(r.ProviderDomains, name) {
		_, parent, found := strings.Cut(string(name), ".")
		if !found {
			break
		}
		name = mail.Domain(parent)
		d, err := r.Domain(name)
		switch {
		case err != nil:
			return nil, err
		case d == nil:
		case nearest != nil && nearest.Login != d.Login:
			return nil, nil
		case d.Subdomains:
			return d, nil
		default:
			nearest = d
		}
	}
	return nil, nil
}

// HostedName returns the name of the domain that DomainFor finds, or name itself if it finds none. Settings that
// apply to a recipient are stored under this name. An undecodable record counts as missing.
func (r Reader) HostedName(name mail.Domain) (mail.Domain, error) {
	d, err := r.DomainFor(name)
	switch {
	case d != nil:
		return d.Name, nil
	case mail.IsUndecodable(err):
		return name, nil
	}
	return name, err
}

// HostedNames returns HostedName as a function that stores its first error in errp.
func (r Reader) HostedNames(errp *error) func(mail.Domain) mail.Domain {
	return func(name mail.Domain) mail.Domain {
		hosted, err := r.HostedName(name)
		if *errp == nil {
			*errp = err
		}
		return hosted
	}
}

// DomainName returns the name under which the settings for addr, the address that was looked up, are stored. For an
// address in a subdomain, it is the name of the parent that accepts it.
func (d Destination) DomainName(addr mail.Address) mail.Domain {
	if d.Domain != nil && d.Domain.Subdomains {
		return d.Domain.Name
	}
	return addr.Domain()
}
