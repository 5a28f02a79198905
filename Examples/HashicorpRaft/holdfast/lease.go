package holdfast

// #include <holdfast.h>
import "C"

// A Controller is the failover controller from which a plug requests the leases of its region.
type Controller struct {
	Endpoint // Its URL is the base, to which the plug adds "/lead".
	// Region is this member's region, as the controller names it.
	Region string `json:"region"`
}

// WithLease calls commit with the lease's epoch. Without a lease it returns ErrNotLeader at once, and Error.Region then
// names the primary. It cannot interrupt commit, which must take less than half a lease. It needs Options.Controller.
func (p *Plug) WithLease(commit func(epoch uint64) error) error {
	var epoch C.uint64_t
	if err := takeError(C.holdfast_begin_write(p.c, &epoch)); err != nil {
		return err
	}
	defer C.holdfast_end_write(p.c)
	return commit(uint64(epoch))
}
