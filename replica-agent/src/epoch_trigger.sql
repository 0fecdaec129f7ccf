-- Every promotion starts the timeline of its epoch, so this value is never stale and needs no writes.
create schema if not exists tidegate;
create or replace view tidegate.epoch as
    select ('x' || left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8))::bit(32)::int8 as epoch;
grant usage on schema tidegate to public;
grant select on tidegate.epoch to public;

create or replace function tidegate.check_epoch() returns trigger language plpgsql as $$
declare
    stated int8 := nullif(pg_catalog.current_setting('tidegate.epoch', true), '');
    here int8 := (select epoch from tidegate.epoch);
begin
    if stated <> here or (stated is null and tg_argv[0] = 'required') then
        raise exception 'this session states epoch %, and this primary serves epoch %', coalesce(stated::text, 'none'), here
            using errcode = 'TG001',
                hint = 'What was read under another epoch may be gone. Read it again, with tidegate.epoch, and SET tidegate.epoch.';
    end if;
    return null;
end $$;
