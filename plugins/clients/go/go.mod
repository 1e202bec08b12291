module leasehold.invalid/leasehold.git/plugins/clients/go

go 1.27
