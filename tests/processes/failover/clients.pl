# clients.pl PACKAGE WAY: the Perl client of trial.py.
use v5.36;
use List::Util 'shuffle';
use Redis;
use Time::HiRes 'sleep';

$| = 1;
$SIG{PIPE} = 'IGNORE';
my ($package, $way) = @ARGV;
my @nodes = map {"$_:$ENV{PORT}"} split /,/, $ENV{NODES};
my %options = (cnx_timeout => 1, read_timeout => 5);
$options{password} = $options{sentinels_password} = $ENV{PASSWORD} if $ENV{PASSWORD};
if ($ENV{CA}) {
    require IO::Socket::SSL;
    IO::Socket::SSL::set_defaults(SSL_ca_file => $ENV{CA});
    $options{ssl} = $options{sentinels_ssl} = 1;
}

# The client asks no further sentinel when one closes the connection. So it is made anew after an error, with another order.
sub place { $way eq 'sentinel' ? (sentinels => [shuffle @nodes], service => 'quorate', sentinels_cnx_timeout => 1) : (server => $nodes[0]) }
my $redis;

for (my $number = 1; ; $number++) {
    my $is_written = eval { ($redis //= Redis->new(place(), %options))->set("$package/$way:$number", $number) };
    say $is_written ? "ok $number" : "error $number " . ($@ =~ s/\s+/ /gr);
    undef $redis unless $is_written;
    sleep 0.1;
}
