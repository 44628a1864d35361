-- The tables of the `counters` examples: psql "$DATABASE_URL" -f clients/counters.sql

create table if not exists baton_fence (
    resource text primary key,
    token bigint not null
);

create table if not exists counter (
    resource text primary key, -- GROUP/KEY
    count bigint not null
);
